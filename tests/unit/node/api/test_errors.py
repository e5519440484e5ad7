"""The causes in the error responses of Go and Python daemons."""

import pytest

from node.api.content_request import TOO_MANY_READS
from node.api.errors import NotDone, NotFound, OutcomeUnknown, Unavailable, error_of
from node.content.cluster_pins import NotPinned
from node.errors import NO_CAUSE, Cause
from raft_over_libp2p.errors import ReadIndexUnsupported

_FACTORS = "cluster.replication_factor_min is larger than cluster.replication_factor_max"


@pytest.mark.parametrize(
    ("status", "outcome", "message", "kind", "causes"),
    [
        (404, "not-done", str(NotPinned()), NotFound, Cause.NOT_IN_PINSET),
        (404, "not-done", "not found", NotFound, NO_CAUSE),
        (500, "unknown", _FACTORS, OutcomeUnknown, Cause.BAD_FACTORS),
        (503, "not-done", TOO_MANY_READS, Unavailable, Cause.TOO_MANY_READS),
        (503, "not-done", str(ReadIndexUnsupported("n1")), NotDone, Cause.GO_LEADER),
    ],
)
def test_response_is_decoded_into_a_class_and_causes(
    status, outcome, message, kind, causes
) -> None:
    error = error_of(status, outcome, message)

    assert (kind, causes, message) == (type(error), error.causes, str(error))
