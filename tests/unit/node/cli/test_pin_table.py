"""``pin ls`` tells the pins of one name apart in a terminal, and its table can be read back."""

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


@pytest.mark.parametrize("columns", [None, 80, 105, 112, 200])
def test_search_shows_the_expiry_at_each_width(run, url, consensus, monkeypatch, columns):
    monkeypatch.setenv("COLUMNS", str(columns))
    monkeypatch.setattr(sys.stdout, "isatty", lambda: columns is not None)
    consensus.pins = PinState(
        [
            Pin.of(V0, name="site", timestamp=10**18),
            Pin.of(V1, name="site", timestamp=11 * 10**17, expire_at=4 * 10**18),
        ]
    )
    is_column, expiry = columns in {None, 200}, "2096-10-02T07:06:40Z"

    lines = click.unstyle(run("--host", url, "pin", "ls", "--name", "site").out).splitlines()

    heading, row, *rest = lines
    if is_column:  # The first four columns begin where they do in release 0.7.
        starts = [heading.index(each) for each in ("CID", "NAME", "CREATED", "HOLDERS", "EXPIRES")]
        assert [0, 61, 81, 103, row.index(expiry)] == starts
        assert rest[0].endswith("everywhere  never")
    else:
        assert (
            [f"  expires: {expiry}"] == [line for line in rest if "expires" in line] == rest[-2:-1]
        )
        assert (columns > 110) == ("HOLDERS" in heading)
    for copied in lines, lines[1:]:
        read = PinList(io.BytesIO("\n".join(copied).encode()), Dialect())
        expected = [(V1, "site", 4 * 10**18), (V0, "site", None)]
        assert expected == [(each.pin.cid, each.pin.name, each.pin.expire_at) for each in read]


def test_marks_of_direction_are_shown_as_escapes(run, url, consensus):
    consensus.pins = PinState([Pin.of(V0, name="a\u200e\u200f\u061c\u202eb")])

    for flags in (), ("--json",):
        assert r"a\u200e\u200f\u061c\u202eb" in run("--host", url, "pin", "ls", *flags).out
    [read] = PinList(io.BytesIO(run("--host", url, "pin", "ls").out.encode()), Dialect())
    assert "a\u200e\u200f\u061c\u202eb" == read.pin.name
