"""A stand-in for miniupnpc. libp2p always imports it, but calls it only for a host with ``enable_upnp``."""


class UPnP:
    def __init__(self) -> None:
        raise NotImplementedError("UPnP needs the real miniupnpc, and this one is a stand-in")
