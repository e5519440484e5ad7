"""``skip_unchanged`` against a model of a peer: what is read, what is pinned, and what the lists may do."""

import os
import time
from contextlib import nullcontext
from email import message_from_bytes
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import unquote_to_bytes

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node import InvalidRequest, NotDone, OutcomeUnknown, Unavailable, Unsupported, limits
from node.api import known_files, upload
from node.api.changed_files import ChangedFiles, Changes
from node.api.known_files import KnownFiles
from node.api.upload import Added, Upload
from node.api.upload_parts import FOLDER, parts_of_path
from node.api.upload_stream import BlockingStream
from node.api.without_loop import run_now
from node.ipfs.car import CarReader
from node.ipld.dag_pb import Link, link_cids
from node.ipld.folder_writer import folder_blocks
from pinstate.cid import cid_text, raw_sha256_cid
from tests.support.kubo.blocks import is_raw, node_cid

_TICK_S = 0.012
"""Longer than a step of the kernel's clock for files."""


async def _run_blocking(call):
    return call()


class Peer:
    """Stores each file as one raw block. Like a Go peer, its ``/add`` pins an incomplete CAR."""

    def __init__(self) -> None:
        self.blocks: dict[bytes, bytes] = {}
        self.pinned: list[bytes] = []
        self.read: list[bytes] = []
        """The contents of the files and links that it has got."""
        self.errors: dict[str, Exception] = {}
        """By the kind of request: ``changes`` or ``car``."""
        self.before_read = lambda: None

    async def send(self, path, query, parts) -> Added:
        kind = "car" if "format" in query else "changes" if "no-pin" in query else "whole"
        if kind in self.errors:
            raise self.errors[kind]
        self.before_read()
        body = Upload(parts, _run_blocking)
        head = f"Content-Type: {body.content_type}\n\n".encode()
        forms = message_from_bytes(head + b"".join(body)).get_payload()
        if kind == "car":
            reader = CarReader()
            self.blocks |= dict(reader.feed(forms[0].get_payload(decode=True)))
            if path != "/add" and not self.has(reader.root):
                raise InvalidRequest("the DAG is incomplete", status=400)
            links = {b"car": Link(b"", reader.root, 0)}
        else:
            links = self._import(forms, is_wrapped="wrap-with-directory" in query)
        if kind != "changes":
            self.pinned.append([*links.values()][-1].cid)
        lines = [
            {"name": name.decode(errors="replace"), "cid": cid_text(cid), "size": size_bytes}
            for name, (_, cid, size_bytes) in links.items()
        ]
        return Added(lines, body.empty_parts, body.stamps)

    def _import(self, forms, *, is_wrapped: bool) -> dict[bytes, Link]:
        links, folders = {}, [b""] * is_wrapped
        for form in forms:
            name = unquote_to_bytes(form.get_filename().replace("+", " "))
            if form.get_content_type() == FOLDER:
                folders.append(name)
            else:
                self.read.append(data := form.get_payload(decode=True))
                self.blocks[raw_sha256_cid(data)] = data
                links[name] = Link(b"", raw_sha256_cid(data), len(data))
        for folder in reversed(folders):
            places = ((name.rpartition(b"/"), link) for name, link in links.items())
            entries = [link._replace(name=p[2]) for p, link in places if p[0] == folder]
            for links[folder], data in folder_blocks(entries, node_cid(b"")):
                self.blocks[links[folder].cid] = data
        return links

    def has(self, cid: bytes) -> bool:
        return cid in self.blocks and (
            is_raw(cid) or all(map(self.has, link_cids(self.blocks[cid])))
        )

    def add(self, *paths: Path, cluster: str = "", **query: str) -> Changes:
        """Upload with ``skip_unchanged``, and check the pin against a whole upload to another peer."""
        query |= {"wrap-with-directory": "true"} if paths[1:] else {}
        self.read, control = [], Peer()
        known = KnownFiles(paths, cluster, query)
        changes = run_now(
            ChangedFiles(_parts(paths), query, known, self.send, _run_blocking).upload()
        )
        whole = run_now(control.send("/add", query, _parts(paths)))
        assert control.pinned == self.pinned[-1:]
        assert self.has(self.pinned[-1])
        assert whole.lines[-1].items() <= changes.added.lines[-1].items()
        assert [p.name for p in whole.empty_parts] == [p.name for p in changes.added.empty_parts]
        return changes


def _parts(paths):
    return [part for path in paths for part in parts_of_path(path, has_hidden=True)]


def write(folder: Path, files: dict[str, bytes]) -> Path:
    """Write ``files``, and return when they are old enough to be remembered."""
    for name, data in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(data)
    time.sleep(2 * _TICK_S)
    return folder


def edit_secretly(path: Path) -> None:
    """Change the content, and restore the size and the mtime."""
    before = path.stat()
    path.write_bytes(bytes((byte + 1) % 256 for byte in path.read_bytes()))
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


@pytest.fixture(autouse=True)
def lists(tmp_path: Path, monkeypatch) -> Path:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(upload, "_TICK_NS", int(_TICK_S * 10**9))
    return tmp_path / "cache/raft-node/uploads"


@pytest.fixture
def site(tmp_path: Path) -> Path:
    return write(tmp_path / "site", {"a": b"a", "below/b": b"bb", "below/empty": b""})


@pytest.fixture
def peer(site: Path) -> Peer:
    """A peer that has the first version of ``site``."""
    peer = Peer()
    assert "skipped no file, because no earlier upload is on record" == peer.add(site).summary
    return peer


def test_only_changed_files_are_read(peer: Peer, site: Path) -> None:
    changes = peer.add(write(site, {"a": b"new"}))

    assert [b"new"] == peer.read
    assert "skipped 2 of 3 files (2 B) as unchanged" == changes.summary
    assert ["site/a", "site"] == [line["name"] for line in changes.added.lines]
    peer.add(site)
    assert [] == peer.read


def test_edit_that_restores_size_and_mtime_is_read(peer: Peer, site: Path) -> None:
    edit_secretly(site / "a")

    peer.add(site)

    assert [b"b"] == peer.read


@pytest.mark.parametrize("field", range(4))
def test_each_field_of_the_stamp_counts(peer: Peer, site: Path, field: int) -> None:
    known = KnownFiles([site], "", {})
    listing = known.load()
    status = (site / "a").stat()
    stamp = [status.st_size, status.st_ino, status.st_mtime_ns, status.st_ctime_ns]
    assert tuple(stamp) == listing.files[b"site/a"].stamp
    stamp[field] += 1
    listing.files[b"site/a"] = listing.files[b"site/a"]._replace(stamp=tuple(stamp))
    known.save(listing)

    peer.add(site)

    assert [b"a"] == peer.read


@pytest.mark.parametrize(
    ("clock_s", "mtime_s", "is_skipped"),
    [
        (0, -9000, False),
        (9000, 9000, False),
        (9000, 9500, False),
        (9000, 0, True),
        (9000, 99000, True),
    ],
)
def test_file_that_was_written_around_its_read_is_read_again(
    site: Path, monkeypatch, clock_s: int, mtime_s: int, is_skipped: bool
) -> None:
    peer, now_s = Peer(), time.time()
    monkeypatch.setattr(upload, "_TICK_NS", 1000 * 10**9)
    monkeypatch.setattr(upload.time, "time_ns", lambda: int(now_s + clock_s) * 10**9)
    os.utime(site / "a", (0, now_s + mtime_s))

    peer.add(site)
    peer.add(site)

    assert is_skipped == (b"a" not in peer.read)


def test_file_that_changes_while_it_is_read_has_no_stamp(site: Path, monkeypatch) -> None:
    monkeypatch.setattr(
        upload.time, "time_ns", lambda: 2**62
    )  # With a wrong clock, no write is recent.

    def edit(content_bytes: int) -> None:
        if content_bytes:
            write(site, {"a": b"x"})

    body = Upload(_parts([site / "a"]), _run_blocking, edit)
    list(body)

    assert {} == body.stamps


@pytest.mark.linux
def test_file_whose_size_is_not_that_of_its_content_has_no_stamp(monkeypatch) -> None:
    monkeypatch.setattr(upload.time, "time_ns", lambda: 2**62)
    body = Upload(_parts([Path("/proc/uptime")]), _run_blocking)
    list(body)

    assert {} == body.stamps


def test_folder_that_is_swapped_during_an_upload_and_then_restored_is_right(
    site: Path, tmp_path: Path
) -> None:
    other = write(tmp_path / "other", {"a": b"x", "below/b": b"xx", "below/empty": b""})

    def swap() -> None:
        site.rename(tmp_path / "aside")
        other.rename(site)
        (tmp_path / "aside").rename(other)

    peer = Peer()
    peer.before_read = swap
    peer.add(site)
    peer.before_read = lambda: None
    swap()

    peer.add(site)

    assert b"a" in peer.read


def test_name_that_json_alters_gets_no_cid_of_another_file(site: Path) -> None:
    try:
        write(site, {"\ufffd": b"first", os.fsdecode(b"\xff"): b"second"})
    except OSError:
        pytest.skip("this file system takes only UTF-8")
    peer = Peer()

    reads = [peer.add(site) and len(peer.read) for _ in range(3)]

    assert [5, 2, 0] == reads


def test_files_are_skipped_only_in_a_folder(site: Path) -> None:
    peer, files = Peer(), [site / "a", site / "below/b"]
    for paths, read in ((files, []), (files[:1], [b"a"])):
        peer.add(*paths)
        peer.add(*paths)
        assert read == peer.read


def test_symbolic_link_is_always_sent(peer: Peer, site: Path) -> None:
    (site / "link").symlink_to("a")
    for _ in range(2):
        peer.add(site)
        assert [b"a"] == peer.read


def test_relative_cache_folder_is_ignored(site: Path, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", "relative")
    monkeypatch.setenv("HOME", str(tmp_path))

    Peer().add(site)

    assert 1 == len(list(tmp_path.glob(".cache/raft-node/uploads/*")))


def test_several_paths_are_compared_and_a_given_link_is_followed(site: Path, tmp_path) -> None:
    peer, link = Peer(), tmp_path / "link"
    link.symlink_to(write(tmp_path, {"target": b"old"}) / "target")
    peer.add(site, link)
    write(tmp_path, {"target": b"new"})

    peer.add(site, link)

    assert [b"new"] == peer.read


@pytest.mark.parametrize(
    "name", ["chunker", "cid-version", "hash", "layout", "raw-leaves", "cluster"]
)
def test_other_options_and_other_clusters_have_their_own_lists(
    peer: Peer, site: Path, name
) -> None:
    peer.add(site, **{name: "other"})
    assert 3 == len(peer.read)
    peer.add(site, name="an option of the pin")
    assert [] == peer.read


# -- the list is only a hint


def test_blocks_that_the_peer_has_lost_are_uploaded(peer: Peer, site: Path) -> None:
    del peer.blocks[raw_sha256_cid(b"bb")]

    changes = peer.add(site)

    assert "the peer refused" in changes.summary
    assert 2 == len(peer.pinned)


@pytest.mark.parametrize(
    ("request_kind", "error", "is_raised"),
    [
        ("changes", Unsupported("a Go peer", status=404), False),
        ("changes", OutcomeUnknown("no answer"), False),
        ("changes", InvalidRequest("cannot read a file"), True),
        ("car", Unsupported("a Go peer", status=404), False),
        ("car", NotDone("an altered block", status=502), False),
        ("car", Unavailable("no daemon answers"), True),
        ("car", OutcomeUnknown("the upload was pinned, but is not safe", status=504), True),
    ],
)
def test_refusal_leads_to_a_whole_upload(
    peer: Peer, site: Path, request_kind: str, error: Exception, is_raised: bool
) -> None:
    peer.errors[request_kind] = error

    with pytest.raises(type(error)) if is_raised else nullcontext():
        assert peer.add(write(site, {"a": b"new"})).summary.startswith("skipped no file")


@pytest.mark.parametrize("change", [{"is_pipe": True}, {"content": BlockingStream([b"a"])}])
def test_pipe_is_read_only_by_a_whole_upload(peer: Peer, site: Path, change) -> None:
    query = {"wrap-with-directory": "true"}
    known = KnownFiles([site], "", query)
    parts = [*_parts([site]), _parts([site / "a"])[0]._replace(**change)]
    peer.errors = dict.fromkeys(("changes", "car"), AssertionError())

    changes = run_now(ChangedFiles(parts, query, known, peer.send, _run_blocking).upload())

    assert "without pipes" in changes.summary


def test_request_after_a_large_upload_gets_a_new_connection(site: Path) -> None:
    [small] = _parts([site / "a"])
    large = small._replace(expected_bytes=limits.MAX_REQUEST_BODY_BYTES)
    bodies = [[small], [large], [small] * 1000, [small._replace(is_pipe=True)]]

    closes = ["Connection" in Upload(parts, _run_blocking).headers for parts in bodies]

    assert [False, True, True, True] == closes


def test_list_with_any_changed_byte_counts_as_empty(peer: Peer, site: Path, lists: Path) -> None:
    [path] = lists.iterdir()
    data, known = path.read_bytes(), KnownFiles([site], "", {})
    assert (3, 0o600) == (len(known.load().files), path.stat().st_mode & 0o777)

    for place, byte in enumerate(data):
        for damaged in (data[:place], data[:place] + bytes([byte ^ 1]) + data[place + 1 :]):
            path.write_bytes(damaged)
            assert {} == known.load().files
    peer.add(site)


def test_list_under_the_name_of_another_counts_as_empty(
    peer: Peer, site: Path, lists: Path
) -> None:
    [first] = lists.iterdir()
    peer.add(site, chunker="other")
    [second] = set(lists.iterdir()) - {first}

    second.replace(first)

    assert {} == KnownFiles([site], "", {}).load().files


def test_list_that_cannot_be_written_is_a_warning(site: Path, tmp_path: Path) -> None:
    (tmp_path / "cache").touch()

    assert "cannot remember the files" in Peer().add(site).warning


def test_oldest_lists_go_at_the_limit(peer: Peer, site: Path, lists: Path, monkeypatch) -> None:
    monkeypatch.setattr(known_files, "MAX_BYTES", 2 * known_files._LEAST_BYTES)
    for cluster in ("second", "", "third"):
        peer.add(write(site, {}), cluster=cluster)

    kept = [c for c in ("", "second", "third") if KnownFiles([site], c, {}).load().files]
    assert (["", "third"], 2) == (kept, len(list(lists.iterdir())))
    monkeypatch.setattr(known_files, "MAX_BYTES", 100)
    assert "exceeds 100 bytes" in peer.add(site).warning


_NAMES = st.sampled_from(["a", "b", "x/a", "x/b", "x/y/a", "z/ä +%"])
_EDITS = ("write", "edit secretly", "remove", "rename", "link", "make a folder")
_STEPS = st.tuples(st.sampled_from([*_EDITS, "collect"]), _NAMES, _NAMES)


@pytest.mark.slow
@settings(max_examples=40)
@given(st.lists(st.lists(_STEPS, max_size=4), min_size=2, max_size=5))
def test_random_edits_give_the_cid_of_a_whole_upload(versions) -> None:
    peer = Peer()
    with TemporaryDirectory() as text:
        site = write(Path(text), {name: name.encode() for name in ("a", "x/a", "x/y/a", "z/ä +%")})
        peer.add(site)
        for steps in versions:
            for step, name, other in steps:
                path = site / name
                if step == "collect":
                    peer.blocks.clear()
                elif step == "edit secretly" and path.is_file():
                    edit_secretly(path)
                elif step == "rename" and path.is_file() and not (site / other).is_dir():
                    path.replace(site / other)
                elif not path.is_dir() or path.is_symlink():
                    path.unlink(missing_ok=True)
                    if step == "write":
                        path.write_bytes(other.encode())
                    elif step == "link":
                        path.symlink_to(f"/nothing/{other}")
                    elif step == "make a folder":
                        path.mkdir()
            peer.add(write(site, {}))
