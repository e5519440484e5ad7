"""The commands against a fake peer behind a real HTTP server, as a person types them."""

import json
import re
import resource
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest
import trio

from node.client.addresses import base_url
from node.config import ServiceJSON
from node.rpc.peer_description import IPFSDescription
from node.work.worker import Worker
from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.storage.bootstrap import bootstrap_cluster
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.types import Configuration, ServerID
from tests.support.node.certificates import self_signed
from tests.support.node.cli_runner import Ran, Run, make_folder_of, serving
from tests.support.node.fake_daemon import FakeDaemon
from tests.support.node.fakes import (
    CID_V0,
    A,
    B,
    C,
    FakeConsensus,
    FakeDirectory,
    FakeTracker,
    fake_overview,
)

pytestmark = pytest.mark.slow

# -- what is imported, and how fast


def test_help_imports_neither_libp2p_nor_trio_and_is_fast() -> None:
    code = (
        "import sys; sys.argv = ['raft-node', '--help']\n"
        "from node.cli.main import main\n"
        "try:\n    main()\nexcept SystemExit:\n    pass\n"
        "print([m for m in ('libp2p', 'trio', 'httpx', 'rich') if m in sys.modules])\n"
    )
    # Processor time, so that a busy machine does not count against it.
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    ran = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)

    assert ran.stdout.splitlines()[-1] == "[]"
    assert (after.ru_utime + after.ru_stime) - (before.ru_utime + before.ru_stime) <= 0.3


@pytest.mark.parametrize(
    "command", ["id", "status", "pin ls", "peers ls", "leader transfer", "version", "init"]
)
def test_no_client_command_imports_libp2p(command: str, tmp_path: Path) -> None:
    assert "libp2p" not in imports_of("-c", str(tmp_path / "p"), *command.split())


def imports_of(*arguments):
    """Run a command in a new process, and return the names of the modules that it has imported."""
    code = (
        f"import sys; sys.argv = ['raft-node', *{arguments!r}]\n"
        "from node.__main__ import main\n"
        "try:\n    main()\nexcept SystemExit:\n    pass\n"
        "print(*(name for name, module in sys.modules.items() if module))\n"
        "import trio\n"
    )
    ran = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    return set(ran.stdout.splitlines()[-1].split())


@pytest.mark.parametrize("command", ["status", "usage", f"pin add {CID_V0}"])
def test_short_commands_leave_out_the_large_libraries(command, tmp_path):
    folder = str(tmp_path / "p")
    imports_of("-c", folder, "init", "--ipfs", "none", "--api-listen", f"/unix{tmp_path}/api.sock")

    imported = imports_of("-c", folder, *command.split())

    assert {"httpcore", "node.config.loading"} <= imported
    assert not imported & {"trio", "anyio", "rich", "multiaddr", "google.protobuf"}
    with_host = imports_of("--host", f"/unix{tmp_path}/api.sock", *command.split())
    assert "node.config.loading" not in with_host


@pytest.mark.parametrize(
    "command",
    [
        "init",
        "daemon",
        "id",
        "status",
        "pin add",
        "pin import",
        "pin ls",
        "pin recover",
        "pin rm",
        "pin status",
        "pin update",
        "add",
        "check",
        "health graph",
        "ipfs gc",
        "recover-cluster",
        "peers ls",
        "peers add",
        "peers rm",
        "leader transfer",
        "snapshot restore",
    ],
)
def test_every_command_explains_itself(run: Run, command: str) -> None:
    ran = run(*command.split(), "--help")

    assert ran.code == 0
    assert f"raft-node {command}" in ran.out
    assert "--help" in ran.out


@pytest.mark.parametrize("group", ["pin", "peers", "health", "ipfs", "snapshot", "state"])
def test_help_of_a_group_cuts_no_summary(run: Run, group: str) -> None:
    assert "..." not in run(group, "--help").out.partition("Commands:")[2]


# -- init


def test_init_makes_a_cluster_of_one(run: Run, tmp_path: Path) -> None:
    ran = run("init", "--json")

    made = json.loads(ran.out)
    files = {file.name: file.stat().st_mode & 0o777 for file in (tmp_path / "peer").iterdir()}
    service = json.loads((tmp_path / "peer/service.json").read_text())
    assert ran.code == 0
    assert [made["id"]] == made["cluster_peers"]
    assert files == {"identity.json": 0o600, "service.json": 0o600, "peerstore": 0o600}
    assert (tmp_path / "peer").stat().st_mode & 0o777 == 0o700
    assert service["consensus"]["raft"]["init_peerset"] == []
    assert len(service["cluster"]["secret"]) == 64


def test_init_with_peers_writes_the_same_members_on_every_peer(run: Run, tmp_path: Path) -> None:
    addresses = f"/ip4/10.0.0.1/tcp/9096/p2p/{A},/ip4/10.0.0.2/tcp/9096/p2p/{B}"

    ran = run("init", "--peers", addresses, "--json")

    own = json.loads(ran.out)["id"]
    service = json.loads((tmp_path / "peer/service.json").read_text())
    assert sorted([A, B, own]) == service["consensus"]["raft"]["init_peerset"]
    assert addresses.split(",") == (tmp_path / "peer/peerstore").read_text().split()


def test_init_prints_what_it_created_and_the_next_command(run: Run, tmp_path: Path) -> None:
    assert "a managed Kubo, in a private IPFS network" in run("init", "-c", str(tmp_path / "a")).out
    lines = run("init", "--consensus", "raft").out.splitlines()

    assert [line.split("  ")[0] for line in lines] == [
        "peer ID", "folder", "cluster", "secret", "content", "readers", "next",
    ]  # fmt: skip
    assert lines[2].endswith("new, with this peer as its only member")
    assert lines[4].endswith("pinned on the IPFS daemon at /ip4/127.0.0.1/tcp/5001")
    assert "whoever knows a CID" in lines[5]
    assert lines[6].endswith("raft-node daemon")


@pytest.mark.parametrize(
    ("ipfs", "multiaddr", "content"),
    [
        ("none", "", "this peer has no IPFS daemon"),
        ("", "", "this peer has no IPFS daemon"),
        ("/dns/ipfs/tcp/5001", "/dns/ipfs/tcp/5001", "daemon at /dns/ipfs/tcp/5001"),
    ],
)
def test_init_ipfs_sets_the_ipfs_daemon(
    run: Run, tmp_path: Path, ipfs: str, multiaddr: str, content: str
) -> None:
    ran = run("init", "--ipfs", ipfs)

    service = json.loads((tmp_path / "peer/service.json").read_text())
    assert multiaddr == service["ipfs_connector"]["ipfshttp"]["node_multiaddress"]
    assert content in ran.out


def test_init_refuses_the_folder_of_an_existing_peer(run: Run, tmp_path: Path) -> None:
    run("init")
    before = {file.name: file.read_bytes() for file in (tmp_path / "peer").iterdir()}

    ran = run("init")

    assert ran.code == 2
    assert "exists already" in ran.err
    assert before == {file.name: file.read_bytes() for file in (tmp_path / "peer").iterdir()}


def test_init_force_replaces_the_configuration_and_keeps_identity_and_secret(
    run: Run, tmp_path: Path
) -> None:
    run("init")
    identity = (tmp_path / "peer/identity.json").read_bytes()
    before = json.loads((tmp_path / "peer/service.json").read_text())

    ran = run("init", "--force", "--peers", f"/ip4/10.0.0.1/tcp/9096/p2p/{A}")

    after = json.loads((tmp_path / "peer/service.json").read_text())
    assert ran.code == 0
    assert identity == (tmp_path / "peer/identity.json").read_bytes()
    assert before["cluster"]["secret"] == after["cluster"]["secret"]
    assert A in after["consensus"]["raft"]["init_peerset"]


@pytest.mark.parametrize("off", [None, {"http_listen_multiaddress": []}])
def test_init_force_opens_no_api(run: Run, tmp_path: Path, off: dict | None) -> None:
    run("init")
    path = tmp_path / "peer/service.json"
    apis = {"restapi": {"basic_auth_credentials": {"admin": "word"}}, "pinsvcapi": off}
    path.write_text(json.dumps(json.loads(path.read_text()) | {"api": apis}))

    assert 0 == run("init", "--force", "--wait").code

    after = json.loads(path.read_text())["api"]
    assert {"admin": "word"} == after["restapi"]["basic_auth_credentials"]
    assert "pinsvcapi" not in after or [] == after["pinsvcapi"]["http_listen_multiaddress"]


@pytest.mark.parametrize(("flags", "is_kept"), [(["--wait"], True), ([], False)])
def test_init_force_forgets_the_membership_only_to_found_a_cluster(
    run: Run, tmp_path: Path, flags: list[str], is_kept: bool
) -> None:
    run("init")
    (tmp_path / "peer/raft.member").touch()

    ran = run("init", "--force", *flags)

    assert (0, not is_kept) == (ran.code, "will found a new one" in ran.err)
    assert is_kept == (tmp_path / "peer/raft.member").exists()


def _raft_data(folder: Path) -> DataFolder:
    """Open the Raft data of the peer in ``folder``, as its daemon does."""
    own = json.loads((folder / "identity.json").read_text())["id"]
    return DataFolder.open(folder / "raft", ServerID(own))


def test_init_force_is_refused_after_the_peer_was_in_a_cluster(run: Run, tmp_path: Path) -> None:
    run("init")
    with _raft_data(tmp_path / "peer") as data:
        bootstrap_cluster(data, Configuration.of_voters(data.server_id))

    ran = run("init", "--force")

    assert ran.code == 2
    assert f"{tmp_path / 'peer/raft'} holds the log of a cluster" in ran.err


def test_init_force_finds_the_log_in_a_configured_data_folder(run: Run, tmp_path: Path) -> None:
    run("init")
    with _raft_data(tmp_path / "peer") as data:
        bootstrap_cluster(data, Configuration.of_voters(data.server_id))
    path = tmp_path / "peer/service.json"
    service = json.loads(path.read_text())
    moved = (tmp_path / "peer/raft").rename(tmp_path / "disk")
    service["consensus"]["raft"]["data_folder"] = str(moved)
    path.write_text(json.dumps(service))

    assert f"{moved} holds the log of a cluster" in run("init", "--force").err


def test_init_force_changes_the_member_that_a_new_peer_asks(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    right = f"/ip4/10.0.0.1/tcp/9096/p2p/{A}"
    _init_with_secret(run, monkeypatch, "--join", f"/ip4/10.0.0.9/tcp/9096/p2p/{A}")
    _raft_data(tmp_path / "peer").close()  # the daemon ran, and nobody added this peer

    ran = run("init", "--force", "--join", right)

    service = json.loads((tmp_path / "peer/service.json").read_text())
    assert ran.code == 0, ran.err
    assert [right] == service["consensus"]["raft_node"]["join_multiaddresses"]


@pytest.mark.parametrize(
    ("arguments", "named"),
    [
        (["--peers", "10.0.0.1:9096"], "--peers: address 1: '10.0.0.1:9096' is not a multiaddr"),
        (["--listen", "everywhere"], "cluster.listen_multiaddress: 'everywhere'"),
        (["--api-listen", "9094"], "api.restapi.http_listen_multiaddress: '9094'"),
        (["--nonsense"], "No such option '--nonsense'"),
        (["extra"], "unexpected extra argument"),
    ],
)
def test_init_refuses_malformed_options_and_creates_nothing(
    run: Run, tmp_path: Path, arguments: list[str], named: str
) -> None:
    ran = run("init", *arguments)

    assert ran.code == 2
    assert named in ran.err
    assert not (tmp_path / "peer/identity.json").exists()
    assert not (tmp_path / "peer/service.json").exists()


def test_init_accepts_the_default_addresses_that_its_help_shows(run: Run) -> None:
    shown = re.findall(r"--(?:api-)?listen .*?\[(\S+)\]", run("init", "--help").out, re.DOTALL)

    ran = run("init", "--listen", shown[0], "--api-listen", shown[1])

    assert ran.code == 0, ran.err


def test_init_uses_a_given_secret_and_never_prints_it(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CLUSTER_SECRET", "zz" * 32)
    refused = run("init", "--custom-secret")
    monkeypatch.setenv("CLUSTER_SECRET", "ab" * 32)
    run("init", "--custom-secret")

    assert refused.code == 2
    assert "zz" not in refused.err
    assert (
        json.loads((tmp_path / "peer/service.json").read_text())["cluster"]["secret"] == "ab" * 32
    )


def _init_with_secret(run: Run, monkeypatch: pytest.MonkeyPatch, *arguments: str) -> Ran:
    monkeypatch.setenv("CLUSTER_SECRET", "ab" * 32)
    return run("init", *arguments)


def test_init_join_stores_the_members_to_ask_and_starts_no_cluster(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    member = f"/ip4/10.0.0.1/tcp/9096/p2p/{A}"

    ran = _init_with_secret(run, monkeypatch, "--join", member, "--json")

    service = json.loads((tmp_path / "peer/service.json").read_text())
    assert json.loads(ran.out)["cluster_peers"] == []
    assert service["consensus"]["raft"]["init_peerset"] == []
    assert service["consensus"]["raft_node"]["bootstrap"] is False
    assert service["consensus"]["raft_node"]["join_multiaddresses"] == [member]
    assert (tmp_path / "peer/peerstore").read_text() == f"{member}\n"


def test_init_wait_starts_no_cluster_and_asks_no_member(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ran = _init_with_secret(run, monkeypatch, "--wait")

    service = json.loads((tmp_path / "peer/service.json").read_text())
    assert "none until `raft-node peers add` is run on a member" in ran.out
    assert service["consensus"]["raft_node"]["bootstrap"] is False
    assert service["consensus"]["raft_node"]["join_multiaddresses"] == []


@pytest.mark.parametrize(
    ("arguments", "named"),
    [
        (["--join", "/ip4/10.0.0.1/tcp/9096"], "does not end in a peer's ID"),
        (["--join", "10.0.0.1"], "--join: address 1: '10.0.0.1' is not a multiaddr"),
        (["--join", f"/ip4/0.0.0.0/tcp/9096/p2p/{A}"], "can only be listened on"),
        (["--join", f"/ip6/::/tcp/9096/p2p/{A}"], "can only be listened on"),
        (["--wait", "--peers", f"/ip4/10.0.0.1/tcp/9096/p2p/{A}"], "--peers: starts a cluster"),
    ],
)
def test_init_refuses_malformed_addresses_to_join_and_creates_nothing(
    run: Run,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    arguments: list[str],
    named: str,
) -> None:
    ran = _init_with_secret(run, monkeypatch, *arguments)

    assert ran.code == 2
    assert named in ran.err
    assert not (tmp_path / "peer/identity.json").exists()


def test_init_refuses_to_join_the_peer_itself(run: Run, tmp_path: Path) -> None:
    own = json.loads(run("init", "--json").out)["id"]

    ran = run("init", "--force", "--join", f"/ip4/10.0.0.1/tcp/9096/p2p/{own}")

    assert ran.code == 2
    assert f"{own} is this peer itself" in ran.err


def test_init_wait_needs_the_secret_of_the_cluster(run: Run) -> None:
    ran = run("init", "--wait")

    assert ran.code == 2
    assert "set CLUSTER_SECRET" in ran.err


# -- asking a peer


def test_id_prints_the_format_of_ipfs_cluster_ctl(run: Run, url: str) -> None:
    ran = run("--host", url, "id")

    assert f"{A} | node-a | Sees 2 other peers\n" in ran.out
    assert f"    - /ip4/127.0.0.1/tcp/9096/p2p/{A}\n" in ran.out


def test_shared_options_work_before_and_after_the_command(run: Run, url: str) -> None:
    multiaddr = "/ip4/127.0.0.1/tcp/" + url.rpartition(":")[2]

    before = run("--enc", "json", "--host", multiaddr, "--timeout", "10", "id")
    after = run("id", "--enc", "json", "--host", multiaddr, "--timeout", "10s")

    assert json.loads(before.out)["id"] == A
    assert before == after


def test_commands_use_the_api_address_and_password_of_the_folder(
    run: Run, tmp_path: Path, consensus: FakeConsensus, monkeypatch: pytest.MonkeyPatch
) -> None:
    with serving(consensus, tmp_path, basic_auth={"ann": "hunter2"}) as url:
        port = url.rpartition(":")[2]
        run("init", "--api-listen", f"/ip4/0.0.0.0/tcp/{port}")
        make_folder_of(consensus, tmp_path / "peer")
        without = run("version")
        monkeypatch.setenv("CLUSTER_RESTAPI_BASICAUTHCREDENTIALS", "ann:hunter2")
        with_it = run("version")
        elsewhere = run("version", "--host", url)
        by_flag = run("version", "--host", url, "--basic-auth", "ann:hunter2")

    assert (2, 0, 2, 0) == (without.code, with_it.code, elsewhere.code, by_flag.code)
    assert "unauthorized" in without.err
    assert with_it.out == "1.2.3\n"


def test_commands_say_that_the_api_of_the_folder_is_off(run: Run, tmp_path: Path) -> None:
    run("init")
    service = ServiceJSON.read(tmp_path / "peer/service.json")
    service.set(("api",), "restapi", None)
    service.write()

    refused = run("status")

    assert 2 == refused.code
    assert "HTTP API is off: service.json has no api.restapi" in refused.err


def test_commands_trust_the_certificate_in_the_folder_for_its_own_api_only(
    run: Run, tmp_path: Path, consensus: FakeConsensus
) -> None:
    cert_file, key_file = self_signed(tmp_path)
    with serving(consensus, tmp_path, ssl_cert_file=cert_file, ssl_key_file=key_file) as url:
        run("init", "--api-listen", f"/ip4/127.0.0.1/tcp/{url.rpartition(':')[2]}")
        service = ServiceJSON.read(tmp_path / "peer/service.json")
        service.set(("api", "restapi"), "ssl_cert_file", str(cert_file))
        service.set(("api", "restapi"), "ssl_key_file", str(key_file))
        service.write()
        make_folder_of(consensus, tmp_path / "peer")
        own = run("version")
        elsewhere = run("version", "--host", url)

    assert "1.2.3\n" == own.out
    assert 5 == elsewhere.code
    assert "self-signed certificate" in elsewhere.err


@pytest.mark.parametrize(
    ("host", "url"),
    [
        ("10.0.0.4", "http://10.0.0.4:9094"),
        ("node-1", "http://node-1:9094"),
        ("[::1]", "http://[::1]:9094"),
        ("10.0.0.4:80", "http://10.0.0.4:80"),
        ("[::1]:1234", "http://[::1]:1234"),
        ("https://api.example.org/", "https://api.example.org"),
    ],
)
def test_an_api_address_without_a_port_means_port_9094(host: str, url: str) -> None:
    assert url == base_url(host)


def test_verbose_status_ends_with_ids_and_log_indexes(run: Run, url: str) -> None:
    ran = run("--host", url, "status", "--verbose")

    assert ran.code == 0
    assert ran.out.partition("\n\npeer ")[2] == (
        f"   {A}  node-a\n"
        "role    Leader, term 3\n"
        "leader  this peer\n"
        "quorum  2 of 3 voters, 2 connected to this peer\n"
        "log     committed 7, applied 7, on disk 7, snapshot at 0\n"
        "pins    0\n"
        "ipfs    responds; 0 pins wait to be stored\n"
        "\n"
        "MEMBER                                                NAME    ROLE    CONNECTED  CONTACT"
        "  MATCH  LAG  NOTE\n"
        f"{A}  node-a  leader  yes              -      7    -  this peer\n"
        f"{B}  node-b  voter   yes          0.0 s      7    0\n"
        f"{C}  node-c  voter   no          12.3 s      2    5  connection refused\n"
    )


def test_verbose_status_lists_the_background_tasks(
    run: Run, consensus: FakeConsensus, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    overview = fake_overview(consensus, FakeDirectory(), FakeTracker())
    overview.member_tasks = lambda: [Worker("scrub", trio.sleep_forever)]
    monkeypatch.setattr("tests.support.node.fakes.fake_overview", lambda *_: overview)
    with serving(consensus, tmp_path) as url:
        ran = run("--host", url, "status", "--verbose")

    assert ran.out.splitlines()[-1].split() == ["scrub", "ok", "-", "-", "0"]


def test_status_tells_in_one_line_why_this_peer_stores_no_content(
    run: Run, consensus: FakeConsensus, tmp_path: Path
) -> None:
    directory = FakeDirectory(ipfs=IPFSDescription(error="connection refused"))
    with serving(consensus, tmp_path, directory) as url:
        ran = run("--host", url, "status", "--verbose")

    assert "ipfs    this peer stores no content: connection refused" in ran.out.splitlines()


def test_status_tells_why_pins_failed(run: Run, consensus: FakeConsensus, tmp_path: Path) -> None:
    tracker = FakeTracker(queue_length=3, failures=(2, "no space left on device"))
    with serving(consensus, tmp_path, tracker=tracker) as url:
        ran = run("--host", url, "status", "--verbose")

    expected = (
        "responds; 3 pins wait to be stored, 2 failed, the last one with: no space left on device"
    )
    assert f"ipfs    {expected}" in ran.out.splitlines()


def test_status_without_a_leader_exits_with_code_4(
    run: Run, url: str, consensus: FakeConsensus
) -> None:
    consensus.role, consensus.leader = Role.FOLLOWER, None

    ran = run("--host", url, "status", "--verbose")

    assert ran.code == 4
    assert "leader  none known; last contact 0.0 s ago" in ran.out


@pytest.mark.parametrize("command", ["status", "check"])
def test_commands_about_raft_say_that_a_daemon_is_a_go_peer(
    run: Run, daemon: FakeDaemon, command: str
) -> None:
    ran = run("--host", daemon.url, command)

    assert 1 == ran.code
    assert "the daemon is a Go peer" in ran.err


@pytest.mark.parametrize(
    "arguments",
    [
        ("id",),
        ("status",),
        ("pin", "ls"),
        ("pin", "add", CID_V0),
        ("peers", "ls"),
        ("peers", "add", A),
        ("peers", "rm", A),
        ("leader", "transfer"),
    ],
)
def test_unreachable_daemon_is_reported_with_its_address(
    run: Run, arguments: tuple[str, ...]
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]

    ran = run("--host", f"127.0.0.1:{port}", *arguments)

    assert ran.code == 5
    assert f"no daemon answers at http://127.0.0.1:{port}" in ran.err
    assert "raft-node daemon" in ran.err
    assert "Traceback" not in ran.err


def test_command_gives_up_on_a_silent_daemon_after_its_timeout(run: Run) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        port = silent.getsockname()[1]
        started = time.monotonic()
        ran = run("--host", f"127.0.0.1:{port}", "status", "--timeout", "100ms")
        took_s = time.monotonic() - started

    assert ran.code == 5
    assert took_s < 2


@pytest.mark.parametrize(
    ("host", "url"),
    [
        ("10.0.0.4", "http://10.0.0.4:9094"),
        ("10.0.0.4:80", "http://10.0.0.4:80"),
        ("[::1]", "http://[::1]:9094"),
        ("[::1]:80", "http://[::1]:80"),
        ("http://10.0.0.4", "http://10.0.0.4"),
        ("/ip4/10.0.0.4/tcp/80/http", "http://10.0.0.4:80"),
    ],
)
def test_a_host_without_a_port_means_the_port_of_the_api(host: str, url: str) -> None:
    assert url == base_url(host)


def test_a_password_in_the_address_is_refused_and_not_shown(run: Run) -> None:
    ran = run("status", "--host", "http://ann:hunter2@10.0.0.4")

    assert ran.code == 2
    assert "--basic-auth" in ran.err
    assert "hunter2" not in ran.err


@pytest.mark.parametrize(
    "flags", [("--host", "/ip4/nowhere"), ("--host", "ftp://x"), ("--timeout", "soon"),
              ("--basic-auth", "ann")]
)  # fmt: skip
def test_malformed_option_is_refused_with_its_name(run: Run, flags: tuple[str, str]) -> None:
    ran = run("id", *flags)

    assert ran.code == 2
    assert flags[0] in ran.err
