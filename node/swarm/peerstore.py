"""Reads and writes IPFS Cluster's file of peer addresses."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from keys.private_file import replace_private_file
from node import limits
from node.config.document import decode_text
from node.config.folder import read_limited
from node.config.peer_multiaddr import is_cluster_name, split_peer_address
from node.config.skipped_addresses import is_peer_address
from node.errors import ConfigError

_MAX_NAMED_LINES: Final = 10


@dataclass(frozen=True, slots=True)
class Peerstore:
    """The content of IPFS Cluster's ``peerstore`` file.

    The file has one multiaddr with ``/p2p/<peer ID>`` per line, in order of priority.
    """

    addresses: Mapping[str, tuple[str, ...]]
    """For each peer ID the multiaddrs without ``/p2p``, in order of priority."""
    cluster_names: tuple[str, ...] = ()
    """The lines of the form ``/dnsaddr/NAME``. Their records may name any peer."""
    skipped: tuple[str, ...] = field(default=(), compare=False)
    """Describes the lines of the file that this peer cannot use."""

    @staticmethod
    def of(lines: Iterable[str], *, source: Path | str) -> Peerstore:
        """Create a peerstore from full multiaddrs.

        Raises:
            ConfigError: a line is not a multiaddr that ends in ``/p2p/<peer ID>``.

        """
        found: dict[str, tuple[str, ...]] = {}
        names: dict[str, None] = {}
        for number, line in enumerate(lines, 1):
            if number > limits.MAX_PEER_ADDRESSES:
                raise ConfigError(source, "", f"has over {limits.MAX_PEER_ADDRESSES} addresses")
            if is_cluster_name(line):
                names[line] = None
                continue
            try:
                peer, address = split_peer_address(line)
            except ValueError as error:
                raise ConfigError(source, f"address {number}", str(error)) from error
            if address not in found.get(peer, ()):
                found[peer] = (*found.get(peer, ()), address)
        return Peerstore(found, tuple(names))

    @staticmethod
    def read(path: Path) -> Peerstore:
        """Read the file at ``path``; a missing file is an empty peerstore.

        As in Go, a line that is no address of a peer is skipped. The file may have a BOM, any line
        ending, and comments that begin with ``#``.

        Raises:
            ConfigError: the file cannot be read, or has too many addresses.

        """
        try:
            text = decode_text(read_limited(path))
        except FileNotFoundError:
            return Peerstore({})
        except OSError as error:
            raise ConfigError(path, "", f"cannot be read: {error.strerror}") from error
        usable, skipped = [], []
        for number, line in enumerate(text.splitlines(), 1):
            address = line.partition("#")[0].strip().removeprefix("\ufeff")
            if is_peer_address(address):
                usable.append(address)
            elif address:
                skipped.append(number)
        described = [f"line {number} of {path.name}" for number in skipped[:_MAX_NAMED_LINES]]
        if len(skipped) > _MAX_NAMED_LINES:
            described.append(f"{len(skipped) - _MAX_NAMED_LINES} more lines of {path.name}")
        return replace(Peerstore.of(usable, source=path), skipped=tuple(described))

    def write(self, path: Path) -> None:
        """Replace the file at ``path`` atomically, with mode 0600; it is durable on return.

        A snapshot may then cover the log entries that the addresses came from.
        """
        replace_private_file(path, "".join(f"{line}\n" for line in self.lines()))

    def lines(self) -> tuple[str, ...]:
        """Return the full multiaddrs, and then the cluster names."""
        full = (f"{one}/p2p/{peer}" for peer, known in self.addresses.items() for one in known)
        return (*full, *self.cluster_names)

    def merged(self, other: Peerstore) -> Peerstore:
        """Return the addresses of both, with those of this peerstore first."""
        return Peerstore.of((*self.lines(), *other.lines()), source="peerstore")

    def with_first(self, peer: str, address: str) -> Peerstore:
        """Return a copy in which ``address`` is the first one of ``peer``."""
        known = (address, *(a for a in self.addresses.get(peer, ()) if a != address))
        return replace(
            self, addresses={**self.addresses, peer: known[: limits.MAX_STORED_ADDRESSES]}
        )

    def without(self, peer: str) -> Peerstore:
        """Return a copy without ``peer``."""
        return replace(self, addresses={p: a for p, a in self.addresses.items() if p != peer})
