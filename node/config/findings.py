"""Collects what is wrong with a configuration, so that an operator learns all of it at once."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from node.errors import ConfigError

_MAX_LISTED: Final = 100


class ConfigErrors(ConfigError):
    """Several configuration errors, one per line. ``source`` and ``key`` come from the first error."""

    def __init__(self, reasons: Sequence[ConfigError]) -> None:
        first, others = reasons[0], _limited(list(map(str, reasons)))[1:]
        super().__init__(first.source, first.key, "\n".join([first.problem, *others]))


@dataclass(slots=True)
class Findings:
    """The reasons why a peer must not start, and the parts of its configuration that it ignores."""

    refusals: list[ConfigError] = field(default_factory=list)
    ignored: list[str] = field(default_factory=list)

    def refuse(self, source: Path | str, key: str, problem: str) -> None:
        self.refusals.append(ConfigError(source, key, problem))

    @contextmanager
    def checking(self, source: Path | str, key: str) -> Iterator[None]:
        """Record a ValueError raised in the ``with`` block as a refusal of ``key``."""
        try:
            yield
        except ValueError as error:
            self.refuse(source, key, str(error))

    def raise_refusals(self) -> None:
        """Raise one ConfigError that lists all refusals, if there are any."""
        if self.refusals:
            raise ConfigErrors(self.refusals)

    def without_effect(self) -> tuple[str, ...]:
        return _limited(list(dict.fromkeys(self.ignored)))


def _limited(texts: Sequence[str]) -> tuple[str, ...]:
    more = len(texts) - _MAX_LISTED
    return (*texts[:_MAX_LISTED], f"and {more} more") if more > 0 else tuple(texts)
