"""Reads what an entry pins: a CID, an IPFS path, or a URL that contains one. No URL is fetched."""

import re
from contextlib import suppress
from typing import Final, NamedTuple
from urllib.parse import unquote

from node.pinlist.limits import MAX_LINE_CHARS
from node.pinlist.records import shown
from pinstate.cid import InvalidCid, parse_cid

_URL: Final = re.compile(
    r"(?:(?P<scheme>[a-z]+)://(?:[^/@]*@)?|(?=[^/]+\.[^/]+(?:/|$)))(?P<host>[^/?#]*)(?P<path>[^?#]*)",
    re.IGNORECASE,
)
_SUBDOMAIN: Final = re.compile(r"(.+?)\.(ipfs|ipns)\.(?!io$|tech$).+")
_NAMESPACES: Final = ("ipfs", "ipns", "ipld")
_LIKE_A_TARGET: Final = re.compile(
    r"""(?:Qm[N-Za-f]|baf[kyz])[^\s,;|"/]*+(?:/.*)?"""
    r"|(?:Qm|ba[fg]|BA[FG]|k[25]|z[bd]|f01|[mu]A)[0-9a-zA-Z+_-]{26,}+(?:/.*)?"
    r"|/ip(?:fs|ns|ld)/.+|ip[fn]s://.+|(?=[^\s#]\S*+$).*[./]ip[fn]s[./].+"
)
_MAX_HOST_CHARS: Final = 300
_LONG_WORD_CHARS: Final = 40
_USUAL_CID_CHARS: Final = 59


class Target(NamedTuple):
    """What an entry pins.

    ``text`` is a CID or an IPFS path. ``cid`` is the binary CID, and empty for a path.
    """

    text: str
    cid: bytes = b""


def resembles_target(text: str) -> bool:
    """Return whether ``text`` was meant as a CID, a path or a URL. It may be damaged."""
    return bool(_LIKE_A_TARGET.fullmatch(text))


def is_target(text: str) -> bool:
    """Return whether ``text`` is a target or a damaged CID, and not a name such as docs.ipfs.tech."""
    if not resembles_target(text):
        return False
    with suppress(ValueError):
        return bool(target_of(text))
    return is_long_word(text)


def is_long_word(text: str) -> bool:
    """Return whether ``text`` has only letters and digits, and about as many as a CID."""
    return len(text) >= _LONG_WORD_CHARS and text.isascii() and text.isalnum()


def target_of(text: str) -> Target:
    """Return the target that ``text`` names. Raises ValueError."""
    if len(text) > MAX_LINE_CHARS:
        raise ValueError(f"the CID has {len(text)} characters")
    if "/" not in text and ".ip" not in text:
        return _cid(text)
    if text.startswith(("m", "M")):
        with suppress(ValueError):  # Base64 has slashes.
            return _cid(text)
    namespace, *names = _segments(text)
    while names and not names[-1]:
        names.pop()
    if not names or {"", ".", ".."} & set(names):
        raise ValueError(f"{shown(text)} has an empty part, or dots as a part")
    if namespace != "ipns":
        root = _cid(names[0])
        if len(names) == 1:
            return root
    return Target("/".join(["", namespace, *names]))


def _cid(text: str) -> Target:
    try:
        return Target(text, parse_cid(text))
    except InvalidCid as error:
        if text.startswith(("bafy", "bafk")) and len(text) != _USUAL_CID_CHARS:
            usual = f"It has {len(text)} characters, and most such CIDs have {_USUAL_CID_CHARS}"
            raise InvalidCid(f"{error}. {usual}") from None
        if resembles_target(text):
            raise
        fix = "Begin a line with # if it is a title or a remark"
        raise InvalidCid(f"{error}. {fix}") from None


def _segments(text: str) -> list[str]:
    """Return the namespace, the root, and the names below it."""
    first = text.partition("/")[0]
    is_url = first.endswith(":") or ("." in first and len(first) < _MAX_HOST_CHARS)
    url = _URL.match(text) if is_url else None
    if url is None:
        names = text.removeprefix("dweb:").removeprefix("/").split("/")
        return names if names[0] in _NAMESPACES else ["ipfs", *names]
    scheme, host = (url["scheme"] or "https").lower(), url["host"]
    names = unquote(url["path"], errors="strict").split("/")[1:]
    if scheme in _NAMESPACES:
        return [scheme, *names] if host == scheme else [scheme, host, *names]
    if subdomain := _SUBDOMAIN.fullmatch(host[:_MAX_HOST_CHARS].lower()):
        root, namespace = subdomain.groups()
        if namespace == "ipfs" and resembles_target(root):
            return [namespace, root, *names]
        if namespace == "ipns":
            return [namespace, _dnslink_name(root), *names]
    if names and names[0] in _NAMESPACES:
        return names
    # The message leaves out the URL's password and query, which may be secret.
    raise ValueError(
        f"{shown(host + url['path'])} contains no CID, and URLs are never fetched. A gateway's URL "
        "has the form https://HOST/ipfs/CID or https://CID.ipfs.HOST"
    )


def _dnslink_name(label: str) -> str:
    """Decode a DNSLink name from a subdomain gateway's label, in which "-" means "." and "--" means "-"."""
    return label if "." in label else "-".join(p.replace("-", ".") for p in label.split("--"))
