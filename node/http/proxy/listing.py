"""The response of ``pin/ls``. Both of its forms are streamed, so a pinset may have any size."""

from collections.abc import AsyncGenerator, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

import msgspec
import trio

from node.api.pin_names import NAMES_KEY, names_of
from node.http.errors import APIError
from node.http.json_objects import Lines
from node.http.proxy.command import Command
from node.pinset.stored_state import look_up, reading
from pinstate import pin_pb2
from pinstate.cid import cid_texts
from pinstate.pin import Pin, PinType
from pinstate.pin_protobuf import decode_pin
from pinstate.state import PinState

_ENCODER: Final = msgspec.json.Encoder()


class _Row(NamedTuple):
    cid: str
    type: str
    name: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Listing:
    """The options of ``pin/ls``."""

    types: frozenset[str]
    part_of_name: str
    has_names: bool
    has_lines: bool
    """Whether each pin is an object on a line of its own. Otherwise one object contains all pins."""
    now_ns: int
    """``part_of_name`` finds no name that has expired by this time."""

    @staticmethod
    def of(command: Command, now_ns: int) -> Listing:
        """Read the options of ``command``, or raise ``APIError``."""
        wanted = command.text("type", "t") or "all"
        if wanted not in {"all", "direct", "recursive"}:
            raise APIError(
                400,
                f"invalid type {wanted[:40]!r}, must be one of {{direct, recursive, all}}: the "
                "cluster knows no indirect pins",
            )
        part_of_name = command.text("name", "n") or ""
        return Listing(
            types=frozenset({"direct", "recursive"} if wanted == "all" else {wanted}),
            part_of_name=part_of_name,
            has_names=command.flag("names") or bool(part_of_name),
            has_lines=command.flag("stream", "s"),
            now_ns=now_ns,
        )

    async def lines(self, state: PinState, paths: Mapping[bytes, str]) -> AsyncGenerator[Lines]:
        """Yield the pins of the CIDs in ``paths``, or else all pins. A CID without a pin is an error."""
        pages: Iterable[list[_Row]] = self._pages(state)
        if paths:
            await look_up(state, paths)
            pages = [[self._row(state.get(cid), path) for cid, path in paths.items()]]
        start = b"" if self.has_lines else b'{"Keys":{'
        separator = b""
        async for page in reading(state, pages):
            if page:
                yield start + separator + self._encode(page)
                start, separator = b"", b"" if self.has_lines else b","
            await trio.lowlevel.checkpoint()
        if not self.has_lines:
            yield start + b"}}\n"

    def _row(self, pin: Pin | None, path: str) -> _Row:
        if pin is None or type_of(pin) not in self.types:
            raise APIError(500, f"path '{path[:200]}' is not pinned")  # the text of Kubo
        return _Row(pin.cid_text, type_of(pin), pin.name)

    def _pages(self, state: PinState) -> Iterator[list[_Row]]:
        """Yield the matching pins.

        For speed, this reads three fields of each pin instead of decoding it fully.
        """
        for page in state.pages():
            pins = (pin_pb2.Pin.FromString(value) for _, value in page)
            rows = (
                _Row(text, _type(pin.max_depth, is_meta=pin.type == pin.META), pin.options.name)
                for text, pin in zip(cid_texts([cid for cid, _ in page]), pins, strict=True)
            )
            if self.part_of_name:
                rows = (
                    each
                    for row, stored in zip(rows, page, strict=True)
                    for each in self._named(row, *stored)
                )
            yield [row for row in rows if row.type in self.types]

    def _named(self, row: _Row, cid: bytes, value: bytes) -> list[_Row]:
        """Return ``row`` with the latest of its pin's names that fits, or nothing."""
        has_record = NAMES_KEY.encode() in value
        names = names_of(decode_pin(value, cid), self.now_ns) if has_record else [row.name]
        return [row._replace(name=name) for name in names if self.part_of_name in name][-1:]

    def _encode(self, page: list[_Row]) -> bytes:
        fields = {
            row.cid: {"Type": row.type, "Name": row.name if self.has_names else ""} for row in page
        }
        if self.has_lines:
            return _ENCODER.encode_lines([{"Cid": cid, **each} for cid, each in fields.items()])
        return _ENCODER.encode(fields)[1:-1]


def type_of(pin: Pin) -> str:
    """Return Kubo's name for the mode of ``pin``."""
    return _type(pin.max_depth, is_meta=pin.type == PinType.META)


def _type(max_depth: int, *, is_meta: bool) -> str:
    """Return Kubo's pin type. A sharded file's root has depth 0, but counts as recursive."""
    return "recursive" if max_depth or is_meta else "direct"
