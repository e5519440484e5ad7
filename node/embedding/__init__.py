"""A whole member inside a program: in trio, in asyncio, or with blocking calls."""
