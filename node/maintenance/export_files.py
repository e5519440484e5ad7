"""Reads the pins of an export as they are to be stored: with their allocations, parts and timestamps."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import BinaryIO, Final

from node.api.pin_query import completed_factors
from node.config.settings import ClusterConfig
from node.errors import NodeError
from node.pinlist.reader import PinList, seekable
from node.pinlist.records import Dialect, Form, PinListError
from pinstate.limits import KIB, MAX_RECORD_BYTES
from pinstate.listable import listable
from pinstate.pin import Pin
from pinstate.pin_protobuf import encode_pin

_MAX_PIN_BYTES: Final = MAX_RECORD_BYTES - 4 * KIB
"""Maximum size of an encoded pin. It leaves room for the base32 CID in the pin's snapshot record."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Overrides:
    """Values that override those of every imported pin. 0 or an empty tuple keeps the pin's own value."""

    replication_min: int = 0
    replication_max: int = 0
    allocations: tuple[bytes, ...] = ()


@dataclass(frozen=True, slots=True)
class ExportFile:
    """An open export, or another list of pins."""

    file: BinaryIO
    report: Callable[[str], None]
    """Called with a summary of how the file was read, unless it is in IPFS Cluster's current JSON."""
    overrides: Overrides = Overrides()
    dialect: Dialect = field(default_factory=Dialect)

    @property
    def name(self) -> str:
        return str(getattr(self.file, "name", "<stdin>"))

    def pins(self, defaults: ClusterConfig) -> Iterator[Pin]:
        """Yield all pins, also expired ones. Raises ``NodeError`` at the first one that is malformed.

        It is also raised if pages of a service's list are missing, because the pins replace a whole pinset.
        """
        try:
            with seekable(self.file) as file:
                pin_list = PinList(file, self.dialect)
                for entry in pin_list:
                    try:
                        yield self._completed(entry.pin, defaults)
                    except ValueError as error:
                        raise PinListError(entry.line, error) from None
        except PinListError as error:
            raise NodeError(f"{self.name}: {error}") from error  # Go's exit code is 1, too.
        except OSError as error:
            raise NodeError(f"cannot read {self.name}: {error}. Nothing was changed.") from error
        if pin_list.missing_pages:
            raise NodeError(
                f"{self.name}: {pin_list.missing_pages}. Nothing was changed. To import only these pins, "
                "give the entries without their page, or use `raft-node pin import`"
            )
        if set(pin_list.forms) != {Form.JSON}:
            self.report(f"{self.name}: {'; '.join(pin_list.summary())}")

    def _completed(self, pin: Pin, defaults: ClusterConfig) -> Pin:
        if not pin.cid:
            raise ValueError("a stopped peer cannot resolve a path. Use `raft-node pin import`")
        given = self.overrides
        own = completed_factors(
            (pin.replication_factor_min, pin.replication_factor_max),
            (defaults.replication_factor_min, defaults.replication_factor_max),
        )
        least, most = completed_factors((given.replication_min, given.replication_max), own)
        if not (0 < least <= most or least == most == -1):
            raise ValueError(
                f"the pin would have the replication factors {least} and {most}. They must both be -1, "
                "or a minimum from 1 and a maximum. Give both --replication-min and --replication-max"
            )
        kept = () if -1 in (given.replication_min, given.replication_max) else pin.allocations
        pin = pin.replace(
            replication_factor_min=least,
            replication_factor_max=most,
            allocations=given.allocations or kept,
        )
        if len(encode_pin(pin)) > _MAX_PIN_BYTES:
            raise ValueError(f"the pin takes more than {_MAX_PIN_BYTES} bytes")
        return listable(pin)
