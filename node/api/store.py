"""The base classes of stores, which hold a member's content somewhere else than on an IPFS daemon."""

from abc import ABC, abstractmethod
from collections.abc import Iterable
from contextlib import suppress
from inspect import iscoroutinefunction

from raft_over_libp2p.signatures import signature_of


class ContentStore(ABC):
    """Holds the content that the cluster allocates to one member.

    The member decides when to pin and unpin, retries failed calls, and reports their status. It calls
    these methods in several threads at once, but never pins or unpins one CID in two of them. Any
    exception counts as a failure of that call, and its text appears in the status of the pin.

    Each member needs storage of its own. Otherwise a move between two members deletes the only copy.
    """

    @abstractmethod
    def pin(self, cid: str) -> None:
        """Fetch the content of ``cid`` with all that it links to, and return when it is durable.

        Raise an exception if the content cannot be fetched in time. A removal of the pin waits for
        this call. If the store has the content already, a failed call must leave it there.
        """

    @abstractmethod
    def unpin(self, cid: str) -> None:
        """Give up the content of ``cid``. Content that other pins link to must stay."""

    @abstractmethod
    def list(self) -> Iterable[str]:
        """Return the CIDs whose content is complete and durable, as :meth:`pin` got them.

        Raise an exception if the storage is absent, because an empty list means that the content is lost.
        A large store should return an iterator. Texts that are no CIDs are ignored.
        """

    @abstractmethod
    def free_bytes(self) -> int:
        """Return the space for new content. A full member still gets the pins that are for all members."""

    def has(self, cid: str) -> bool:
        """Tell whether :meth:`list` contains ``cid``.

        The default reads the list for each status, so a store with thousands of pins needs its own method.
        """
        return cid in self.list()

    def verify(self, cid: str) -> bool:
        """Read all content of ``cid`` without the network, check each hash, and tell whether it is whole.

        Return False only for missing or altered data. Raise an exception if anything else keeps you from
        reading. After False, the member calls :meth:`pin` again, which should fetch the damaged parts.
        The member then verifies again. If the copy stays damaged, the pin needs another holder.

        This method is optional. Without it, the store's copies count without a verification.
        """
        raise NotImplementedError


class AsyncContentStore(ABC):
    """A :class:`ContentStore` whose methods run in the event loop that opened the peer.

    With ``BlockingClusterPeer``, that is the peer's own trio loop. A pin or unpin is cancelled only when
    the peer stops. Other calls are also cancelled when their time is over.
    """

    @abstractmethod
    async def pin(self, cid: str) -> None:
        """As :meth:`ContentStore.pin`."""

    @abstractmethod
    async def unpin(self, cid: str) -> None:
        """As :meth:`ContentStore.unpin`."""

    @abstractmethod
    async def list(self) -> Iterable[str]:
        """As :meth:`ContentStore.list`."""

    @abstractmethod
    async def free_bytes(self) -> int:
        """As :meth:`ContentStore.free_bytes`."""

    async def has(self, cid: str) -> bool:
        """As :meth:`ContentStore.has`."""
        return cid in await self.list()

    async def verify(self, cid: str) -> bool:
        """As :meth:`ContentStore.verify`."""
        raise NotImplementedError


def can_verify(store: ContentStore | AsyncContentStore) -> bool:
    """Tell whether ``store`` implements ``verify``. An older store may use that name for something else."""
    method = store.verify
    if getattr(method, "__func__", None) in (ContentStore.verify, AsyncContentStore.verify):
        return False
    with suppress(TypeError, ValueError):
        signature_of(method).bind("cid")
        return iscoroutinefunction(method) == isinstance(store, AsyncContentStore)
    return False


def check_store(store: object) -> None:
    """Raise TypeError unless ``store`` fits its base class. An unawaited call would look like a success."""
    is_async = isinstance(store, AsyncContentStore)
    if not (is_async or isinstance(store, ContentStore)):
        raise TypeError(
            "store must be an instance of a subclass of ContentStore or AsyncContentStore"
        )
    for name in ("pin", "unpin", "list", "free_bytes", "has"):
        if iscoroutinefunction(getattr(store, name)) != is_async:
            kind = "async def in an AsyncContentStore" if is_async else "def in a ContentStore"
            raise TypeError(f"{type(store).__name__}.{name} must be defined with {kind}")
