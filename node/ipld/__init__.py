"""The formats of blocks, folders and CAR files, without I/O. Peers and clients both write them."""
