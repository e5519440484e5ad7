"""Answers of ``GET /ipfs/`` for a fake daemon, also wrong ones."""

import io
import json
import tarfile

from pinstate import cid_text, raw_sha256_cid
from tests.support.node.fake_daemon import Answer, FakeDaemon, Request

CID = cid_text(raw_sha256_cid(b"content"))
ROUTE = f"GET /ipfs/{CID}"


def _answer(body: bytes, kind: str, *headers: tuple[str, str], cut: int | None = None) -> Answer:
    status = 206 if headers else 200
    headers = (("X-Ipfs-Kind", kind), *headers)
    if cut is None:
        return Answer(body, status, headers)
    return Answer(iter([body[:cut]]), status, (*headers, ("Content-Length", str(len(body)))))


def serve_file(daemon: FakeDaemon, data: bytes, *, ends_at: int | None = None) -> None:
    """Serve ``data``. Each answer ends early at the offset ``ends_at``."""

    def answer(request: Request) -> Answer:
        if request.query.get("format") == "json":
            fields = {"cid": CID, "kind": "file", "size": len(data)}
            return _answer(json.dumps(fields).encode(), "file")
        if "range" not in request.headers:
            return _answer(data, "file", cut=ends_at)
        first, last = map(int, request.headers["range"].removeprefix("bytes=").split("-"))
        sent = ("Content-Range", f"bytes {first}-{last}/{len(data)}")
        cut = None if ends_at is None else max(ends_at - first, 0)
        return _answer(data[first : last + 1], "file", sent, cut=cut)

    daemon.answers[ROUTE] = answer


def serve_tree(
    daemon: FakeDaemon,
    *entries: tuple[str, bytes | str | None],
    ends_at: int | None = None,
    has_length: bool = True,
) -> None:
    """Serve a folder. An entry has a path, and a file's bytes, a link's text, or None for a folder."""
    archive, listed = io.BytesIO(), []
    with tarfile.open(fileobj=archive, mode="w", format=tarfile.PAX_FORMAT) as tar:
        for path, content in (("", None), *entries):
            info = tarfile.TarInfo(f"root/{path}")
            if isinstance(content, bytes):
                info.size = len(content)
                listed.append({"name": path, "cid": CID, "kind": "file", "size": info.size})
            else:
                info.type = tarfile.SYMTYPE if content else tarfile.DIRTYPE
                info.linkname = content or ""
            tar.addfile(info, io.BytesIO(content) if info.size else None)

    def answer(request: Request) -> Answer:
        if request.query.get("format") == "tar" and not has_length:
            return Answer(
                iter([archive.getvalue()]),
                200,
                (("X-Ipfs-Kind", "folder"), ("X-Ipfs-Stated-Size", "9")),
            )
        if request.query.get("format") == "tar":
            return _answer(archive.getvalue(), "folder", cut=ends_at)
        fields = {"cid": CID, "kind": "folder", "entries": listed}
        return _answer(json.dumps(fields).encode(), "folder")

    daemon.answers[ROUTE] = answer
