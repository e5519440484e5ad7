"""``pin ls`` tells the pins of one name apart in a terminal, and its table can be read back."""

from __future__ import annotations

import io
import sys

import click
import pytest
from rich.cells import cell_len

from node.pinlist.reader import PinList
from node.pinlist.records import Dialect
from pinstate import Pin, PinState, raw_sha256_cid

pytestmark = pytest.mark.slow

V0, V1 = b"\x12\x20" + bytes(32), raw_sha256_cid(b"")


@pytest.mark.parametrize("cids", [[V0], [V1], [V0, V1]], ids=["v0", "v1", "both"])
def test_80_columns_show_the_whole_cid_name_and_date(run, url, consensus, monkeypatch, cids):
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    for name, is_search in ("site", True), ("", False), ("写真" * 3, False), ("a, b/c" * 9, True):
        pins = [Pin.of(cid, name=name, timestamp=10**18 + n * 10**9) for n, cid in enumerate(cids)]
        consensus.pins = PinState(pins)

        out = run("--host", url, "pin", "ls", *["--name", name] * is_search).out

        lines = click.unstyle(out).splitlines()
        assert 80 == max(map(cell_len, lines))
        for number, pin in enumerate(pins):
            [row] = [line for line in lines if line.startswith(f"{pin.cid_text} ")]
            assert row.endswith(f" 2001-09-09T01:46:4{number}Z")
        for copied in [lines, lines[1:]] if name else [lines]:
            read = PinList(io.BytesIO("\n".join(copied).encode()), Dialect())
            assert dict.fromkeys(cids, name) == {each.pin.cid: each.pin.name for each in read}


def test_pin_ls_warns_if_the_pins_of_a_name_are_not_sorted(run, url, consensus, monkeypatch):
    consensus.pins = PinState(
        Pin.of(cid, name="site", timestamp=n * 10**18) for n, cid in enumerate([V0, V1])
    )
    command = "--host", url, "pin", "ls", "--name", "site"
    assert "" == run(*command).err

    monkeypatch.setattr("node.pinset.date_order._date_s", lambda hit: -hit.created_ms)

    assert "not sorted by date" in run(*command).err


def test_pin_ls_warns_if_a_snapshot_has_lost_the_order_of_the_newest_pins(run, url, consensus):
    consensus.pins = PinState(Pin.of(cid, name="site", timestamp=10**18) for cid in (V0, V1))

    assert "same second" in run("--host", url, "pin", "ls", "--name", "site", "--json").err
