"""``raft-node cat``, ``ls`` and ``get``."""

from __future__ import annotations

import json

from tests.node.client.content_daemon import CID, serve_file, serve_tree


def test_cat_fails_if_the_file_breaks_off(run, daemon) -> None:
    serve_file(daemon, b"whole file")
    ran = run("--host", daemon.url, "cat", CID)
    assert (0, "whole file") == (ran.code, ran.out)

    serve_file(daemon, b"whole file", ends_at=5)
    ran = run("--host", daemon.url, "cat", CID)
    assert (1, "whole") == (ran.code, ran.out)


def test_ls_shows_names_as_text_or_exactly_in_json(run, daemon) -> None:
    serve_tree(daemon, ("\x1b[2J\udc9b", b"abc"))

    assert "3  \\x1b[2J\\udc9b" in run("--host", daemon.url, "ls", CID).out
    entry = json.loads(run("--host", daemon.url, "ls", CID, "--json").out)
    assert (f"/ipfs/{CID}/\x1b[2J\udc9b", 3) == (entry["path"], entry["size"])


def test_get_overwrites_only_with_force(run, daemon, tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    serve_file(daemon, b"new")
    (tmp_path / CID).write_bytes(b"old")

    assert 1 == run("--host", daemon.url, "get", CID).code
    assert b"old" == (tmp_path / CID).read_bytes()
    assert 0 == run("--host", daemon.url, "get", CID, "--force").code
    assert b"new" == (tmp_path / CID).read_bytes()
