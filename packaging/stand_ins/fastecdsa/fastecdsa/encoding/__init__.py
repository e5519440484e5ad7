from types import SimpleNamespace

util = SimpleNamespace(int_bytelen=None)
