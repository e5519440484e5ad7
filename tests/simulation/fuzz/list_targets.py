"""Fuzz targets of ``node.pinlist``: whole lists in every form, and the values in them."""

import io
from collections.abc import Callable

from node.pinlist.reader import PinList
from node.pinlist.records import Dialect, Form, PinListError
from node.pinlist.targets import target_of
from node.pinlist.times import expiry_of
from pinstate.cid import parse_cid
from pinstate.pin_json import parse_time
from tests.simulation.fuzz.target import Target
from tests.support.node.pin_list_samples import SAMPLES

_JSON = {Form.JSON, Form.OLD_EXPORT}
_SHEETS = {Form.CSV, Form.TSV}


def _read_list(data: bytes) -> None:
    try:
        pins = PinList(io.BytesIO(data), Dialect())
        entries = list(pins)
    except PinListError as error:
        if "\x1b" in str(error) or "\n" in str(error):
            raise AssertionError("the message has a control character") from error
        raise
    assert pins.forms.total() == len(entries) + pins.skipped.total()
    positions = [entry.position for entry in entries]
    assert sorted(set(positions)) == positions
    for entry in entries:
        text = entry.fields["cid"]
        assert entry.pin.cid == (b"" if text.startswith("/") else parse_cid(text))


def _samples(forms: set[Form]) -> Callable[[], list[bytes]]:
    texts = [sample.text for sample in SAMPLES.values() if sample.form in forms]
    return lambda: [*(text.encode() for text in texts), texts[0].encode("utf-16")]


def _read_target(data: bytes) -> None:
    target = target_of(data.decode())
    assert target == target_of(target.text)


def _read_expiry(data: bytes) -> None:
    parse_time(expiry_of(data.decode(), Dialect(date_order="dmy"))[0])


TARGETS = (
    Target("pin-list-lines", _read_list, _samples(set(Form) - _JSON - _SHEETS), (PinListError,)),
    Target("pin-list-json", _read_list, _samples(_JSON | {Form.KUBO_LS}), (PinListError,)),
    Target("pin-list-sheets", _read_list, _samples(_SHEETS), (PinListError,)),
    Target(
        "pin-list-target",
        _read_target,
        lambda: SAMPLES["urls"].text.encode().split(),
        (ValueError,),
    ),
    Target(
        "pin-list-expiry",
        _read_expiry,
        lambda: [b"2031-02-01T03:04:05.25+01:00", b"1/2/31 3:04 PM", b"Feb 1, 2031", b"1927681445"],
        (ValueError,),
    ),
)
