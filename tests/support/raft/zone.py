"""TXT records in memory, so that no test asks a name server."""

from dataclasses import dataclass, field

import trio

from raft_over_libp2p.host.errors import DialFailed


@dataclass
class Zone:
    """The multiaddrs of each name. The name "silent" gets no answer, and "broken" an error."""

    multiaddrs: dict[str, list[str]]
    asked: list[str] = field(default_factory=list)

    async def __call__(self, domain: str) -> list[bytes]:
        await trio.lowlevel.checkpoint()
        assert domain.startswith("_dnsaddr.")
        name = domain.removeprefix("_dnsaddr.")
        self.asked.append(name)
        if name == "silent":
            await trio.sleep_forever()
        if name == "broken":
            raise DialFailed("SERVFAIL")
        return [f"dnsaddr={text}".encode() for text in self.multiaddrs.get(name, ())]
