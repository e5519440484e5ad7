"""The IPFS proxy: the API of Kubo, in which the commands about pins act on the whole cluster."""
