"""Each form of a list gives its pins, and what is ambiguous or damaged is refused with its cause."""

import io
import json
import time
from collections import Counter
from collections.abc import Callable
from datetime import timedelta, timezone
from typing import Any

import pytest

from node.pinlist import json_values, text
from node.pinlist.limits import MAX_LINE_CHARS
from node.pinlist.owner_mark import NAME_PREFIX
from node.pinlist.reader import PinList
from node.pinlist.records import Dialect, PinListError
from node.pinlist.times import expiry_of
from pinstate.pin import PinType
from pinstate.pin_json import pin_to_json
from tests.support.kubo.stocked import PEER_IDS
from tests.support.node.pin_list_samples import CTL_LINE, EXPORTED, SAMPLES, SITE, A, B, C
from tests.support.node.watched_pins import traced_peak

NO_FLAGS = Dialect()


def pin_list(data: str | bytes, dialect: Dialect = NO_FLAGS) -> PinList:
    file = io.BytesIO(data.encode() if isinstance(data, str) else data)
    return PinList(file, dialect, clock_ns=time.time_ns)


def fields_in(data: str | bytes, dialect: Dialect = NO_FLAGS) -> list[dict[str, Any]]:
    return [entry.fields for entry in pin_list(data, dialect)]


@pytest.mark.parametrize("name", SAMPLES)
def test_form_is_recognised_and_gives_its_pins(name: str) -> None:
    sample = SAMPLES[name]
    pins = pin_list(sample.text)

    assert sample.pins == [entry.fields for entry in pins]
    assert ([sample.form], Counter(sample.skipped)) == (list(pins.forms), pins.skipped)


@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("mark", ["", "\ufeff"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_encoding_line_ends_and_chunks_change_nothing(
    encoding: str, mark: str, line_end: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(text, "CHUNK_BYTES", 13)
    for sample in SAMPLES.values():
        data = (mark + sample.text.replace("\n", line_end)).encode(encoding)

        assert sample.pins == fields_in(data), sample.text


@pytest.mark.parametrize(
    "listing", ["%s recursive %s", '{"Keys": {"%s": {"Type": "recursive", "Name": "%s"}}}']
)
def test_name_that_a_peer_gave_its_pin_on_kubo_is_not_read(listing: str) -> None:
    assert [{"cid": A, "mode": "recursive"}] == fields_in(listing % (A, NAME_PREFIX + PEER_IDS[0]))


@pytest.mark.parametrize(
    ("pages", "warning"),
    [
        ([{"count": 2, "results": [A]}], "only 1 of the service's 2 pins"),
        ([{"count": 2, "results": [A]}, {"count": 1, "results": [B]}], ""),
        ([{"count": 3.0, "rows": [A]}], "only 1 of the service's 3 pins"),
        ([{"count": 0, "results": []}], ""),
        ([{"files": [A], "next_page_token": "t"}], "may have more pins"),
        ([{"files": [A], "next_page_token": "t"}, {"files": [], "next_page_token": "t"}], ""),
    ],
)
def test_missing_pages_of_a_service_cause_a_warning(pages: list[object], warning: str) -> None:
    pins = pin_list("".join(map(json.dumps, pages)))

    assert list(pins) == list(pins)
    assert [True] * bool(warning) == [warning in line for line in pins.summary()[1:]]


@pytest.mark.parametrize(
    ("data", "problem"),
    [
        ('{"error": {"reason": "UNAUTHORIZED"}}', "an error of the service.*UNAUTHORIZED"),
        ('{"results": 5}', "expected one array of pins in results"),
        (json.dumps({"pin": {"cid": A, "meta": "a"}}), "'a' is not an object"),
        (f"4096 {A}", "'4096' stands before the CID"),
    ],
)
def test_bad_list_of_a_service_is_refused_with_its_cause(data: str, problem: str) -> None:
    with pytest.raises(PinListError, match=problem):
        fields_in(data)


def test_exported_pin_keeps_every_field() -> None:
    assert [EXPORTED] == [pin_to_json(entry.pin) for entry in pin_list(json.dumps(EXPORTED))]


def test_pin_without_a_depth_is_recursive_and_not_direct() -> None:
    pins = [entry.pin for entry in pin_list(SAMPLES["old export"].text + A)]

    assert [(PinType.DATA, -1)] * 3 == [(pin.type, pin.max_depth) for pin in pins]


@pytest.mark.parametrize(
    ("data", "line", "problem"),
    [
        (f"{B}\n{A[:-1]}\n", 2, "it has 45 characters, and a CIDv0 has 46"),
        (B[:-2], 1, "It has 57 characters, and most such CIDs have 59"),
        (f"{A[:20]},site\n{B},notes\n", 1, "it has 20 characters"),
        (f"My pins\n{A}", 1, "'My' is not a CID.*Begin a line with #"),
        (f"{A}\tpinned\ta\n{B}\tlost\tb", 2, "several columns"),
        ("z" * 3000, 1, "it has 3000 characters"),
        (f"{A} {B}", 1, "one CID on each line, or give --format plain"),
        (f"{A} direct mail\n", 1, "Give --format plain or --format ipfs-pin-ls"),
        (f"{B} notes\n{A} recursive\n", 2, "Give --format plain or --format ipfs-pin-ls"),
        (f"/ipfs/{A}/my file", 1, "a path with a space"),
        (f"{A}/my file", 1, "a path with a space"),
        (f"{A}\u2028{B}", 1, "one CID on each line"),
        (f"{A} site {B} notes", 1, "the line has several CIDs"),
        (f"{A} recursive {B} recursive {C} indirect", 1, "the line has several CIDs"),
        (f"{C} recursive\n{A} recursive {B} direct", 2, "the line has several CIDs"),
        (f"added {B} site/a added {A} site", 1, "the line has several CIDs"),
        (f"added {B} notes added {A}", 1, "the line has several CIDs"),
        (f"{C}\n{A} {B} {C} # sites", 2, "the second CID may be a pin"),
        (f"added {B} a\nadded {C} b\nadded {A} \n", 3, "earlier uploads.*--format ipfs-add-w"),
        (f"added {B} cut/a\nadded {C} b\nadded {A} \n", 3, "earlier uploads"),
        (f"{A} ok\n{B} broken\n  {C}: not found\n", 1, "output of `ipfs pin verify`"),
        (f"{A} 12 a.html\n{B} -  b/\n", 1, "output of `ipfs ls`"),
        (f"{A[1:]},site\n{B},notes\n", 1, "is not a CID. Correct it"),
        (f'{A}\t"a\n{B}\tb"\n', 1, "a quote is not closed before the pin in line 2"),
        (f"{A},Direct\n", 1, "Add a first row that names the columns"),
        (f"{A} | site | PIN\n", 1, "Add a first row that names the columns"),
        (CTL_LINE.partition("5 00:")[0], 1, "is cut"),
        (f"/ipfs/{A}/../b", 1, "dots as a part"),
        ("https://ann:secret@example.org/a?key=secret", 1, "'example.org/a' contains no CID"),
        (CTL_LINE.replace("Metadata: no", "Metadata: yes"), 1, "has metadata.*--enc=json"),
        (CTL_LINE.replace("PIN", "SHARD-PIN"), 1, "sharded"),
        (CTL_LINE[:90], 1, "is cut"),
        (f"CID NAME MODE\n{A} site\n", 2, "does not fit the heading"),
        (f"cid,name\n{A},a,b\n", 2, "3 cells, and the header has 2"),
        (f'cid,name\n{A},"a\n{B},b\n', 2, "a quote is not closed"),
        (f"cid,name\n{A},a\n,b\n", 3, "the row has no CID"),
        (f"cid,name\n#N/A,a\n{A},b\n", 2, "the formula for the CID gave #N/A"),
        (f"cid,name\n{A},a\n#REF!,b\n", 3, "the formula for the CID gave #REF!"),
        (f"site,\u200b{A}\nnotes,{B}\n", 1, "is not a CID. Correct it"),
        (f"'{A}',site\n{B},notes\n", 1, "is not a CID. Correct it"),
        (f"cid,name,Name\n{A},a,b\n", 1, "two columns are named 'name'"),
        (f"old,new\n{A},{B}\n", 1, "several columns contain CIDs"),
        (f"{A},site,2131-01-01\n", 1, "Add a first row that names the columns"),
        (f"{A}\tdirect\n", 1, "Add a first row that names the columns"),
        (f"cid,expires\n{A},01/02/2131\n", 2, "'01/02/2131'.*--date-order"),
        (f"cid,expires\n{A},47849\n", 2, "write it as 2031-12-31"),
        (f"cid,expires\n{A},2131-02-30\n", 2, "day is out of range"),
        (f"cid,rmin\n{A},1.5\n", 2, "not a whole number"),
        (f"cid,metadata\n{A},owner\n", 2, "KEY=VALUE"),
        (f'[\n"{A}",\n"{B}"', 3, "it ends early"),
        (f'["{A}"\n"{B}"]', 2, "expected ','"),
        (f'{{\n"cid": "{A}",\n"name" 1\n}}', 3, "Expecting ':'"),
        (f'{{"cid": "{A}", "x": {"[" * 600}{"]" * 600}}}', 1, "nested too deeply"),
        (f'cid,metadata\n{A},"{{""a"": {"[" * 2000}{"]" * 2000}}}"\n', 2, "KEY=VALUE"),
        ("[1]", 1, "expected a CID in quotes"),
        (f"{A}\n{B} caf".encode() + b"\xe9\n", 2, "it is not UTF-8.*--encoding cp1252"),
        (f"{A}\n".encode("utf-16")[:-1], 1, "it is not UTF-16-LE"),
        (b"PK\x03\x04", 1, "Save the sheet as CSV"),
        (b"meta.json" + bytes(500), 1, "it is not text"),
        (f"{A}\n{A} {'n' * MAX_LINE_CHARS}", 2, "it is longer than"),
        (f'cid,name\n{A},"' + "name\n" * MAX_LINE_CHARS, 2, "it is longer than"),
    ],
    ids=lambda value: value[:30] if isinstance(value, str) else None,
)
def test_refusal_names_the_line_and_the_cause(data: str | bytes, line: int, problem: str) -> None:
    with pytest.raises(PinListError, match=f"^line {line}: .*{problem}.*Nothing was changed"):
        fields_in(data)


@pytest.mark.parametrize("end", ["", '"}'])
def test_value_in_json_has_a_limit(end: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(json_values, "MAX_JSON_PIN_CHARS", 1000)

    with pytest.raises(PinListError, match="longer than 1000"):
        fields_in('{"name": "' + "n" * 2000 + end)


@pytest.mark.parametrize(
    ("data", "dialect", "pin"),
    [
        (f"{A} direct mail", Dialect(form="plain"), {"name": "direct mail"}),
        (f"{A} direct mail", Dialect(form="ipfs-pin-ls"), {"name": "mail", "mode": "direct"}),
        (f"{A} {B}", Dialect(form="plain"), {"name": B}),
        (f"{A} ,a", Dialect(form="csv"), {"name": "a"}),
        (f"{A} café".encode("cp1252"), Dialect(encoding="cp1252"), {"name": "café"}),
    ],
)
def test_dialect_decides_what_is_ambiguous(
    data: str | bytes, dialect: Dialect, pin: dict[str, str]
) -> None:
    assert [{"cid": A} | pin] == fields_in(data, dialect)


def test_format_says_that_a_folder_without_a_name_contains_all_entries_above_it() -> None:
    data = f"added {C} a/b\nadded {C} c\nadded {B} a\nadded {A} \n"

    assert [{"cid": A}] == fields_in(data, Dialect(form="ipfs-add-w"))


@pytest.mark.parametrize(
    "bar",
    [
        "4 B / 4 B [----->] ?/s 100.00% ETA ?",
        "2 B / 4 B [-->___] ?/s 50.00% ETA 1m2s4 B / 4 B [------] 1.50 MiB/s 100.00% 0s",
        " 1.00 KiB / 1.00 KiB [======] 100.00%",
    ],
)
@pytest.mark.parametrize("line", [A, B, B.upper(), f"added {A} {A}"])
def test_progress_bar_does_not_hide_the_result_that_follows_it(bar: str, line: str) -> None:
    assert [{"cid": line.rsplit(maxsplit=1)[-1]}] == fields_in(f"{bar}{line}\n{bar}")


@pytest.mark.parametrize(
    "names", [["ok"], ["ok", "site"], ["2023 report", "2024 report"], ["01 a", "02 b"]]
)
def test_names_may_resemble_the_output_of_a_command(names: list[str]) -> None:
    data = "".join(f"{A} {name}\n" for name in names)

    assert names == [fields["name"] for fields in fields_in(data)]


@pytest.mark.parametrize(
    ("spelled", "dialect", "time_text"),
    [
        ("2031-02-01T03:04:05.25+01:00", NO_FLAGS, "2031-02-01T02:04:05.25Z"),
        ("2031-02-01 03:04:05 -0130 XST", NO_FLAGS, "2031-02-01T04:34:05Z"),
        ("2031/2/1", NO_FLAGS, "2031-02-01T00:00:00Z"),
        ("01.02.2031 15:04", NO_FLAGS, "2031-02-01T15:04:00Z"),
        ("25/02/2031", NO_FLAGS, "2031-02-25T00:00:00Z"),
        ("2/25/2031 12:04:05 AM", NO_FLAGS, "2031-02-25T00:04:05Z"),
        ("Feb 1, 2031 3:04 pm", NO_FLAGS, "2031-02-01T15:04:00Z"),
        ("Sat, 01 Feb 2031 03:04:05 GMT", NO_FLAGS, "2031-02-01T03:04:05Z"),
        ("1927681445", NO_FLAGS, "2031-02-01T03:04:05Z"),
        ("1927681445500", NO_FLAGS, "2031-02-01T03:04:05.5Z"),
        ("01/02/31", Dialect(date_order="dmy"), "2031-02-01T00:00:00Z"),
        ("01/02/2031", Dialect(date_order="mdy"), "2031-01-02T00:00:00Z"),
        (
            "2031-02-01 9:00",
            Dialect(time_zone=timezone(timedelta(hours=9))),
            "2031-02-01T00:00:00Z",
        ),
        ("Never", NO_FLAGS, "0001-01-01T00:00:00Z"),
    ],
)
def test_spellings_of_an_expiry(spelled: str, dialect: Dialect, time_text: str) -> None:
    assert time_text == expiry_of(spelled, dialect)[0]


def test_summary_names_all_that_was_left_out() -> None:
    pins = pin_list(SAMPLES["csv with titles"].text.encode("utf-16"))
    list(pins)

    assert [
        "read as: CSV (UTF-16-LE)",
        "skipped: 1 expired",
        "note: these columns were not read: 'Owner'",
        "note: the rows above line 4 were taken for titles",
        "note: times without a zone were read as UTC; --time-zone names another zone",
        (
            "note: a row that begins with # may be a pin or a comment. Put a space after the # of a "
            "comment, and quotes around a name that begins with #"
        ),
    ] == pins.summary()


@pytest.mark.parametrize(
    ("data", "note"),
    [
        (SAMPLES["ipfs add -w"].text, "was taken for the folder of `ipfs add -w`"),
        (f"{A} recursive site\n{B} notes\n", "were read as parts of names"),
        (f"{A},2131-01-25\n", "was read as its name"),
        (f"oops,site\n{B},notes\n", "line 1 was taken for the header"),
        (f"name,cid\n#old,{A}\n", "may be a pin or a comment"),
        (json.dumps({"CID": A, "Expires": "2131-01-25"}), "these fields were not read: 'expires'"),
        (json.dumps({"cid": A, "type": "direct", "metadata": {}}), "were not read: 'metadata'"),
    ],
)
def test_summary_names_each_guess(data: str, note: str) -> None:
    pins = pin_list(data)
    list(pins)

    assert note in " ".join(pins.summary())


def test_title_above_a_header_may_mention_a_cid() -> None:
    assert [SITE] == fields_in(f"Files in {C},\ncid,name\n{A},site\n")


def test_line_of_another_program_does_not_make_a_mode_a_name() -> None:
    assert {"cid": B, "name": "notes", "mode": "recursive"} == fields_in(
        f"{CTL_LINE}{B} recursive notes"
    )[1]


def test_row_that_may_be_a_comment_removes_no_pin() -> None:
    data = f"name,cid\nnotes,{B}\n#site,{A}\n".encode()

    with pytest.raises(PinListError, match=r"^line 3: .*may be a pin or a comment"):
        list(PinList(io.BytesIO(data), NO_FLAGS, is_cids_only=True))


def test_expiry_of_1970_means_never_and_without_a_clock_no_pin_expires() -> None:
    data = json.dumps([SITE | {"expire_at": f"{year}-01-01T00:00:00Z"} for year in (1970, 1971)])

    assert 1 == len(fields_in(data))
    assert 2 == len(list(PinList(io.BytesIO(data.encode()), NO_FLAGS)))


def test_removal_needs_no_options_and_takes_expired_pins() -> None:
    data = CTL_LINE.replace("Metadata: no", "Metadata: yes") + CTL_LINE.replace("2131", "2001")
    pins = PinList(io.BytesIO(data.encode()), NO_FLAGS, clock_ns=time.time_ns, is_cids_only=True)

    assert [{"cid": A}] * 2 == [entry.fields for entry in pins]


@pytest.mark.slow
@pytest.mark.parametrize(
    "list_of",
    [
        lambda count: json.dumps([{"cid": B, "name": "n" * 300}] * count),
        lambda count: '{"Keys":{' + ",".join([f'"{B}":{{"Name":"{"n" * 300}"}}'] * count) + "}}",
        lambda count: f"added {B} site/{'n' * 300}\n" * count + f"added {C} site\n",
        lambda count: f"{B} recursive {'n' * 300}\r" * count,
        lambda count: "cid,name\n" + f"{B},{'n' * 300}\n" * count,
    ],
    ids=["array", "keys", "added", "pin ls", "csv"],
)
def test_memory_does_not_grow_with_the_list(list_of: Callable[[int], str]) -> None:
    def peak_bytes(count: int) -> int:
        pins = pin_list(list_of(count))
        with traced_peak() as peak:
            assert count <= sum(1 for _ in pins) + pins.skipped.total()
        return int(peak.size_bytes)

    assert peak_bytes(300) + 100_000 > peak_bytes(1200)
