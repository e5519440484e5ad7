"""Without a password, an API admits only the peer's own account and root."""

import json
import os

import httpx
import pytest
import trio
from starlette.responses import Response

from node.config import Folder, ServiceJSON, load_config
from node.config.users import Role, User
from node.http.server.server import APIServer
from pinstate.pin import Pin
from pinstate.state import PinState
from tests.support.node.cli_runner import serving
from tests.support.node.embedded_peers import ANY_PORT, cid
from tests.support.node.fakes import api_config
from tests.support.node.proxy_rig import Rig

OTHER = os.geteuid() + 54321
CID = cid("payroll")


@pytest.fixture
def as_account(monkeypatch):
    return lambda uid: monkeypatch.setattr("node.http.server.server.account_of", lambda _: uid)


@pytest.mark.parametrize(("account", "cause"), [(OTHER, "another"), (None, "does not tell")])
def test_other_account_gets_only_the_probes(consensus, tmp_path, as_account, account, cause):
    consensus.pins = PinState([Pin.of(CID, name="payroll")])
    as_account(account)
    with serving(consensus, tmp_path, is_for_owner=True) as url, httpx.Client(base_url=url) as http:
        assert 204 == http.get("/health").status_code
        assert 204 == http.get("/health/live").status_code
        for method, path in (("GET", "/allocations"), ("GET", "/"), ("DELETE", f"/pins/{CID}")):
            refusal = http.request(method, path)
            assert 403 == refusal.status_code
            for words in (cause, "api_users", "api_without_password"):
                assert words in refusal.json()["message"]
    assert 1 == len(consensus.pins)


async def test_request_for_another_peer_reaches_no_route(tmp_path, nursery):
    server = APIServer.bind(api_config(tmp_path, listen_multiaddrs=(ANY_PORT,)))
    server.peer_id = "own"
    await nursery.start(server.run, Response(status_code=418), trio.Event())
    async with httpx.AsyncClient(base_url=server.urls[0]) as http:
        for path, meant, status in (
            ("/pins", "other", 421),
            ("/raft/peer", "other", 421),
            ("/raft/peer", "own", 204),
            ("/pins", "own", 418),
        ):
            assert status == (await http.get(path, headers={"X-Raft-Peer": meant})).status_code


async def test_other_account_cannot_reach_kubo_through_the_proxy():
    rig = Rig(account=OTHER)
    assert 403 == (await rig.ask("config/show")).status
    assert [] == rig.received


@pytest.mark.parametrize(
    ("account", "changes", "auth"),
    [
        (os.geteuid(), {}, None),
        (0, {}, None),
        (OTHER, {"is_open": True}, None),
        (OTHER, {"is_for_owner": False}, None),
        (OTHER, {"api_users": {"ann": User("secret", Role.READ)}}, ("ann", "secret")),
    ],
)
def test_who_gets_in(consensus, tmp_path, as_account, account, changes, auth):
    as_account(account)
    with serving(consensus, tmp_path, **{"is_for_owner": True} | changes) as url:
        assert 200 == httpx.get(f"{url}/version", auth=auth).status_code


@pytest.mark.parametrize(
    ("kubo", "is_for_owner"),
    [
        ({"node_multiaddress": "managed"}, True),
        ({"node_multiaddress": ""}, True),
        ({"node_multiaddress": "/unix/run/ipfs.sock"}, True),
        ({"auth_secret": "bearer:token"}, True),
        ({}, False),
    ],
)
def test_each_api_is_guarded_unless_all_accounts_can_use_the_kubo(tmp_path, kubo, is_for_owner):
    service = ServiceJSON.default(tmp_path / "service.json")
    service.update({f"ipfs_connector.ipfshttp.{key}": value for key, value in kubo.items()})
    service.update({"cluster.secret": "ab" * 32})
    service.write()
    config = load_config(Folder(tmp_path), {})
    apis = config.api, config.pinning_service, config.proxy
    assert [is_for_owner] * 3 == [api.is_for_owner for api in apis]


@pytest.mark.parametrize(
    ("can_tell", "flags", "has_password"),
    [(False, (), True), (True, (), False), (False, ("--consensus", "raft"), False)],
)
def test_init_creates_a_password_where_accounts_are_unknown(
    run, tmp_path, monkeypatch, can_tell, flags, has_password
):
    monkeypatch.setattr("node.maintenance.folder_setup.can_tell_accounts", lambda: can_tell)
    ran = run("init", *flags)
    settings = json.loads((tmp_path / "peer/service.json").read_text())
    users = settings["consensus"]["raft_node"].get("api_users")
    assert has_password == bool(users) == ("\npassword " in ran.out)
    if users:
        assert users["owner"]["password"] not in ran.out + ran.err
        assert 0 == run("init", "--force").code
        assert users["owner"]["password"] in (tmp_path / "peer/service.json").read_text()
