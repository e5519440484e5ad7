"""A Go member in the easternmost time zone lists each pin that a Python member has accepted."""

import json
from pathlib import Path

import pytest

from pinstate.cid import cid_text, raw_sha256_cid
from pinstate.pin import Pin
from tests.support.long_cases import first_in_ci
from tests.support.node.odd_pins import FALSE_HOLDER, ORIGINS
from tests.support.processes.cluster import open_cluster
from tests.support.processes.daemons import let_go_lead

pytestmark = pytest.mark.ipfs_cluster

_ACCEPTED = [
    {"expire_at": "9999-12-31T23:59:59Z", "is_exact": False, "type": None},
    {"expire_at": "9999-12-31T23:59:59Z"},
    {"timestamp": "9999-12-31T23:59:59-23:59"},
    {"timestamp": "0001-01-01T00:00:00+23:59"},
    {"type": "bad-type", "max_depth": 7},
    {"type": "shard-pin", "replication_factor_min": 5, "replication_factor_max": 2},
    {"origins": ORIGINS, "name": "\0"},
]
_REFUSED = [
    {"allocations": [cid_text(b"\x01\x72" + FALSE_HOLDER)]},
    {"name": "\udcff"},
    {"metadata": {"key": "\ud800"}},
]


@pytest.mark.parametrize("leader", first_in_ci(1, ["python", "go"]))
def test_go_member_lists_and_exports_all_accepted_pins(
    network: None, tmp_path: Path, leader: str
) -> None:
    languages = "go python" if leader == "go" else "python go"
    with open_cluster(tmp_path, languages, founders=1, environment={"TZ": "Etc/GMT-14"}) as cluster:
        first, second = cluster.members
        second.arguments = ("--bootstrap", first.multiaddr)
        let_go_lead(second)
        second.start()
        cluster.wait_until_ready(first, second)
        go, ours = (first, second) if leader == "go" else (second, first)
        cids = []
        with ours.http() as http:
            for number, fields in enumerate(_ACCEPTED + _REFUSED):
                pin = Pin.of(raw_sha256_cid(bytes([number]))).to_json()
                exact = {} if "is_exact" in fields else {"is_exact": True, "expected": None}
                result = http.post("/pins", content=json.dumps(pin | exact | fields)).json()
                assert ("done" if fields in _ACCEPTED else "not-done") == result["outcome"], result
                cids += [] if result["error"] else [pin["cid"]]
        cluster.wait_until(lambda: go.get(f"/allocations/{cids[-1]}"), "Go has applied all pins")

        for command in (("pin", "ls"), ("status",)):
            listed = go.ctl(*command)
            assert 0 == listed.returncode, listed
            assert all(cid in listed.stdout for cid in cids)
        go.stop()
        assert set(cids) == {
            json.loads(line)["cid"] for line in go.service("state", "export").splitlines()
        }
