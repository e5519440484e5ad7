"""Go's text format for durations ("2m0s", "500ms"), which service.json and the HTTP API use."""

import re
from decimal import Decimal
from typing import Final

_UNITS_S: Final = {
    "ns": Decimal("1e-9"),
    "us": Decimal("1e-6"),
    "µs": Decimal("1e-6"),
    "μs": Decimal("1e-6"),
    "ms": Decimal("1e-3"),
    "s": Decimal(1),
    "m": Decimal(60),
    "h": Decimal(3600),
    "d": Decimal(86_400),
}
_PART: Final = re.compile(r"(\d+\.?\d*|\.\d+)(ns|us|µs|μs|ms|s|m|h|d)", re.ASCII)
_MAX_TEXT_CHARS: Final = 64
_MAX_S: Final = Decimal(2**63) / Decimal(10**9)
"""Go stores nanoseconds in 64 bits: about 292 years."""


def parse_duration(text: str, *, has_days: bool = False) -> float:
    """Return ``text`` in seconds, like Go's ``time.ParseDuration``; raises ValueError.

    ``has_days`` also accepts "d" for 24 hours. Go refuses that unit, so it is only for the command line.
    """
    negative = text.startswith("-")
    rest = text[1:] if text[:1] in {"-", "+"} else text
    if rest == "0":
        return 0.0
    total, position = Decimal(0), 0
    while position < len(rest) <= _MAX_TEXT_CHARS:
        part = _PART.match(rest, position)
        if part is None or (part[2] == "d" and not has_days):
            break
        total += Decimal(part[1]) * _UNITS_S[part[2]]
        position = part.end()
    if not rest or position != len(rest) or total >= _MAX_S:
        units = "ns, us, ms, s, m, h" + (", d" if has_days else "")
        raise ValueError(
            f"{text[:_MAX_TEXT_CHARS]!r} is not a duration; write a number and a unit "
            f'({units}), e.g. "15s", "500ms" or "1h30m"'
        )
    return float(-total if negative else total)
