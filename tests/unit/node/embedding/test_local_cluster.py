"""The outcome of a call that the member does not end in time."""

from functools import partial
from unittest.mock import MagicMock

import pytest
import trio

from node import OutcomeUnknown, Unavailable
from node.config.settings import ReplicationFactors
from node.embedding.local_cluster import LocalCluster
from node.http.backend import Backend
from tests.support.node.embedded_peers import cid


@pytest.mark.parametrize(
    ("method", "error"),
    [("pin", OutcomeUnknown), ("unpin", OutcomeUnknown), ("status", Unavailable)],
)
async def test_change_that_hangs_has_an_unknown_outcome_and_a_read_is_unavailable(
    autojump_clock, method: str, error: type[Exception]
) -> None:
    async def hang(*_: object, **__: object) -> None:
        await trio.sleep_forever()

    backend = MagicMock()
    backend.config.replication = ReplicationFactors()
    backend.pin_options = partial(Backend.pin_options, backend)
    backend.resolve = partial(Backend.resolve, backend)
    backend.pins.pin = backend.pins.unpin = backend.content.status.sized_status = hang
    began = trio.current_time()

    with pytest.raises(error, match="within 5 s"):
        await getattr(LocalCluster(backend), method)(cid(1), timeout_s=5)

    assert pytest.approx(7) == trio.current_time() - began
