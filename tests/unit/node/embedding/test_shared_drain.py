"""An embedded peer and its HTTP API run the same drain."""

from pathlib import Path
from unittest.mock import patch

import pytest

from node import BlockingClusterPeer, ClusterClient
from node.content.replication.drain import Drain
from tests.support.node.embedded_peers import ANY_PORT, local


@pytest.mark.slow
def test_program_and_http_client_reach_the_same_drain(tmp_path: Path) -> None:
    with (
        patch.object(Drain, "run_round", autospec=True, side_effect=Drain.run_round) as run_round,
        patch.object(Drain, "cancel", autospec=True, side_effect=Drain.cancel) as cancel,
        BlockingClusterPeer.open(tmp_path, **local(api=ANY_PORT)) as peer,
        ClusterClient(peer.api_url) as client,
    ):
        peer.drain(peer.peer_id)
        client.cancel_drain(peer.peer_id)

    assert run_round.call_args.args[0] is cancel.call_args.args[0]
