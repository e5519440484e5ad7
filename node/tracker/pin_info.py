"""The former place of the codec in ``node.rpc.pin_status``."""

from node.rpc.pin_status import encode_pin_info

__all__ = ["encode_pin_info"]
