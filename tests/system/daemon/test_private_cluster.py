"""A cluster from a plain ``init`` gives its content to no member whose Kubo may publish it."""

import os
import shutil

import httpx
import pytest

from tests.support.processes.daemons import made_peers
from tests.support.waiting import until
from tests.system.daemon.test_managed_kubo import (  # noqa: F401 - fixtures
    ALLOWING,
    add,
    ipfs,
    ordinary,
    run,
    shows,
    stack,
    start,
)

pytestmark = [pytest.mark.go, pytest.mark.timeout(240, func_only=True)]


def blocks_in(kubo):
    return set(kubo.run("refs", "local").split())


@pytest.mark.parametrize("language", ["python", "go"])
def test_member_with_an_ordinary_kubo_gets_no_content(tmp_path, stack, ordinary, language):  # noqa: F811
    daemons = ("managed", "managed", ordinary.api_multiaddr)
    first, second, outsider = stack.enter_context(made_peers(tmp_path, 3, ipfs=daemons))
    outsider.set_language(language)
    outsider.start()
    start(first, second)
    until(lambda: outsider.peer_id in httpx.get(f"{first.url}/monitor/metrics/freespace").text)
    before = blocks_in(ordinary)

    texts = ["salaries", os.urandom(1_500_000).hex()]
    cids = [add(first, text) for text in texts]
    until(lambda: shows(first, "members with other Kubos get no content from node-1, node-2;"))
    if language == "python":
        assert "salaries" not in outsider.command("cat", "--timeout", "5s", cids[0]).stdout
    # The holder pulls the blocks of a pin that has stalled, and the others push them to it.
    assert 0 != first.command("pin", "add", "--wait", "--wait-timeout", "20s", cids[0]).returncode
    assert before == blocks_in(ordinary)

    first.stop()
    first.environment = ALLOWING
    start(first)
    until(lambda: texts == [ordinary.read(cid) for cid in cids])


@pytest.mark.parametrize("is_member_private", [False, True])
def test_joiner_whose_kubo_does_not_match_is_refused(tmp_path, stack, ordinary, is_member_private):  # noqa: F811
    own = ("--ipfs", ordinary.api_multiaddr)
    kubo = "managed" if is_member_private else ordinary.api_multiaddr
    member, joiner = stack.enter_context(
        made_peers(tmp_path, 2, founders=1, ipfs=(kubo, ""), secrets=("ab" * 32,) * 2)
    )
    start(member)
    cid = add(member, "salaries")
    shutil.rmtree(joiner.folder)
    api = f"/ip4/127.0.0.1/tcp/{joiner.url.rpartition(':')[2]}"
    init = (
        "init",
        "--join",
        member.multiaddr,
        "--listen",
        "/ip4/127.0.0.1/tcp/0",
        "--api-listen",
        api,
    )
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("CLUSTER_SECRET", "ab" * 32)
        run(joiner, *init, *(own if is_member_private else ()))

    joiner.start()
    assert 2 == joiner.wait()
    assert "--ipfs " in joiner.said()
    assert "--ipfs-network" in joiner.said()
    assert 1 == len(member.get("/peers"))

    run(joiner, *init, "--force", "--ipfs", "managed")
    start(joiner)
    until(lambda: cid in ipfs(joiner, "pin", "ls", "-q"))
    assert "salaries" == ipfs(joiner, "--offline", "cat", cid)
