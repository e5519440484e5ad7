"""Describes a read of content, and the head of its answer."""

from dataclasses import dataclass
from typing import Final, Literal
from urllib.parse import quote

from node.api.errors import InvalidRequest
from node.api.pin_query import checked_cid, text_of_cid

FILE: Final = "file"
FOLDER: Final = "folder"
SYMLINK: Final = "symlink"
TOO_MANY_READS: Final = "too many reads of content at once: try again"
"""The message of a daemon that has no place for a read. A client repeats that request."""
_NO_NAMES: Final = (b"", b".", b"..")


def name_text(name: bytes) -> str:
    """Return a name as text. Bytes that are not UTF-8 become surrogates, as in ``os.fsdecode``."""
    return name.decode(errors="surrogateescape")


def is_name(name: bytes) -> bool:
    """Tell whether ``name`` can name one entry of a folder on a disk."""
    return name not in _NO_NAMES and b"/" not in name and b"\0" not in name


@dataclass(frozen=True, slots=True)
class ContentPath:
    """A pinned CID, and the names that lead from it to a file, a folder or a link."""

    cid: str
    names: tuple[bytes, ...] = ()

    @classmethod
    def of(cls, path: object) -> ContentPath:
        """Parse ``CID``, ``CID/a/b``, ``/ipfs/CID/a/b`` or a result; raises InvalidRequest."""
        text = path if isinstance(path, str) else text_of_cid(path)
        cid, *parts = text.removeprefix("/ipfs/").split("/")
        try:
            names = tuple(part.encode(errors="surrogateescape") for part in parts if part)
        except UnicodeEncodeError as error:
            raise InvalidRequest(f"{text!r:.200} is not a path: {error.reason}") from error
        if not cid or not all(map(is_name, names)):
            raise InvalidRequest(
                f"{text!r:.200} is not a path such as CID, CID/a/b or /ipfs/CID/a/b"
            )
        return cls(checked_cid(cid), names)

    @property
    def in_url(self) -> str:
        """The path of the HTTP request."""
        return "/".join(["/ipfs", self.cid, *(quote(name, safe="") for name in self.names)])

    def __str__(self) -> str:
        return "/".join(["/ipfs", self.cid, *map(name_text, self.names)])


@dataclass(frozen=True, slots=True)
class ContentRequest:
    """The arguments of ``GET /ipfs/CID/path``."""

    path: ContentPath
    format: Literal["", "json", "tar", "car"] = ""
    """Without a format, the answer is the content of a file."""
    span: range | None = None
    """The offsets of the wanted bytes. They lie within the file, and there is at least one."""


@dataclass(frozen=True, slots=True)
class ContentHead:
    """What is known of an answer before its bytes."""

    kind: str
    """What the path names: ``file``, ``folder`` or ``symlink``. It may be empty for a CAR."""
    body_bytes: int | None
    """The number of bytes that follow, if it is known."""
    stated_bytes: int = 0
    """For a tar archive of unknown length, the size that its DAG states."""
