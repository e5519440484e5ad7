import json
import stat
from pathlib import Path

import pytest

from node.config import Folder, NodeConfig, ServiceJSON, load_config
from node.config.schema import COMPONENTS
from node.errors import ConfigError, ExitCode, FolderError
from tests.support.paths import VECTORS

PEER = "12D3KooWMouSYH5NswSHYzd2CaDBS7XPvHCyHswANCS2W24r74E6"
SERVICE = VECTORS / "fixtures/ipfs-cluster/service"


def _folder(tmp_path: Path, text: str | None = None) -> Folder:
    path = tmp_path / "service.json"
    path.touch(mode=0o600)
    path.write_text(SERVICE.joinpath("service.json").read_text() if text is None else text)
    return Folder(tmp_path)


def _load_with(tmp_path: Path, path: str, value: object) -> NodeConfig:
    """Load the defaults with one value changed."""
    service = ServiceJSON.default(tmp_path / "service.json")
    *component, key = path.split(".")
    service.set(tuple(component), key, value)  # type: ignore[arg-type]
    service.write()
    return load_config(Folder(tmp_path), {})


def test_a_file_of_ipfs_cluster_is_read(tmp_path: Path) -> None:
    config = load_config(_folder(tmp_path), {})

    assert config.cluster.peername == "node1"
    assert config.cluster.secret_hex == "0" * 63 + "7"
    assert config.cluster.listen_multiaddrs == ("/ip4/10.77.0.1/tcp/9196",)
    assert config.api.listen_multiaddrs == ("/ip4/127.0.0.1/tcp/9194",)
    assert config.api.max_header_bytes == 4096
    assert config.consensus.leader_timeout_s == 15.0
    assert config.consensus.raft.snapshot_interval_s == 120.0
    assert config.consensus.raft.leader_lease_timeout_s == 0.5
    assert config.data_folder == tmp_path / "raft"


def test_commit_retries_does_not_count_the_first_attempt(tmp_path: Path) -> None:
    assert load_config(_folder(tmp_path), {}).consensus.commit_retries == 2


def test_empty_allocate_by_means_the_default(tmp_path: Path) -> None:
    config = _load_with(tmp_path, "allocator.balanced.allocate_by", [])

    assert ("tag:group", "freespace") == config.metrics.allocate_by


def test_service_json_of_ipfs_cluster_is_written_back_unchanged(tmp_path: Path) -> None:
    original = json.loads(SERVICE.joinpath("service.json").read_text())
    service = ServiceJSON.read(_folder(tmp_path).service_json)

    service.write()

    assert original == json.loads((tmp_path / "service.json").read_text())


def test_the_default_file_has_every_key_that_ipfs_cluster_writes(tmp_path: Path) -> None:
    theirs = json.loads(SERVICE.joinpath("service.json").read_text())
    ours = ServiceJSON.default(tmp_path / "service.json").document

    for path in (("cluster",), ("consensus", "raft"), ("api", "restapi")):
        their_table, our_table = theirs, ours
        for name in path:
            their_table, our_table = their_table[name], our_table[name]  # type: ignore[index,assignment,call-overload]
        assert set(their_table) == set(our_table)


def test_the_default_file_says_what_the_defaults_are(tmp_path: Path) -> None:
    service = ServiceJSON.default(tmp_path / "service.json")
    service.write()
    full = load_config(Folder(tmp_path), {})
    (tmp_path / "service.json").write_text('{"api": {"restapi": {}, "pinsvcapi": {}}}')
    of_new_peer = {"consensus.raft.leader_lease_timeout": "1s"}

    assert full == load_config(Folder(tmp_path), {}, settings=of_new_peer)


@pytest.mark.parametrize(
    "text",
    [
        "{}",
        '{"api": null}',
        '{"api": {}}',
        '{"api": {"restapi": null, "pinsvcapi": null}}',
        '{"api": {"RestAPI": {}, "pinsvc": {}}}',
    ],
)
def test_api_without_a_section_is_off_whatever_the_environment_says(
    tmp_path: Path, text: str
) -> None:
    names = ("CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS", "CLUSTER_PINSVCAPI_HTTPLISTENMULTIADDRESS")

    config = load_config(_folder(tmp_path, text), dict.fromkeys(names, "/ip4/127.0.0.1/tcp/1"))

    assert ((), ()) == (config.api.listen_multiaddrs, config.pinning_service.listen_multiaddrs)
    assert names == config.without_effect[-2:]


def test_api_listen_option_switches_only_the_rest_api_on(tmp_path: Path) -> None:
    environ = {"CLUSTER_RESTAPI_BASICAUTHCREDENTIALS": "ann:secret"}

    config = load_config(
        _folder(tmp_path, "{}"), environ, api_listen_multiaddrs=("/ip4/127.0.0.1/tcp/2",)
    )

    assert (True, False) == (config.api.is_enabled, config.pinning_service.is_enabled)
    assert ({"ann": "secret"}, ()) == (config.api.basic_auth, config.without_effect)


def test_the_written_file_is_private(tmp_path: Path) -> None:
    ServiceJSON.default(tmp_path / "service.json").write()

    assert stat.S_IMODE((tmp_path / "service.json").stat().st_mode) == 0o600


def test_environment_variable_overrides_service_json(tmp_path: Path) -> None:
    environ = {
        "CLUSTER_PEERNAME": "from-env",
        "CLUSTER_LISTENMULTIADDRESS": "/ip4/127.0.0.1/tcp/1,/ip4/127.0.0.1/tcp/2",
        "CLUSTER_RAFT_HEARTBEATTIMEOUT": "900ms",
        "CLUSTER_RAFT_MAXAPPENDENTRIES": "7",
        "CLUSTER_RAFTNODE_PREVOTEDISABLED": "true",
        "CLUSTER_RESTAPI_BASICAUTHCREDENTIALS": "ann:secret,bob:other:part",
    }

    config = load_config(_folder(tmp_path), environ)

    assert config.cluster.peername == "from-env"
    assert config.cluster.listen_multiaddrs == ("/ip4/127.0.0.1/tcp/1", "/ip4/127.0.0.1/tcp/2")
    assert config.consensus.raft.heartbeat_timeout_s == 0.9
    assert config.consensus.raft.max_append_entries == 7
    assert config.consensus.raft.pre_vote_disabled
    assert config.api.basic_auth == {"ann": "secret", "bob": "other:part"}


def test_values_of_one_component_are_checked(tmp_path: Path) -> None:
    service, cluster = ServiceJSON.read(_folder(tmp_path).service_json), COMPONENTS[0]

    assert 7 == service.values(cluster, {"CLUSTER_DIALPEERTIMEOUT": "7s"})["dial_peer_timeout"]
    with pytest.raises(ConfigError, match="is not a duration"):
        service.values(cluster, {"CLUSTER_DIALPEERTIMEOUT": "7"})


def test_trusted_peers_is_none_unless_it_is_set(tmp_path: Path) -> None:
    by_default = load_config(_folder(tmp_path), {})
    given = _load_with(tmp_path, "consensus.raft_node.trusted_peers", [PEER])
    nobody = _load_with(tmp_path, "consensus.raft_node.trusted_peers", [])

    assert by_default.consensus.raft.trusted_peers is None
    assert given.consensus.raft.trusted_peers == {PEER}
    assert nobody.consensus.raft.trusted_peers == frozenset()


def test_option_overrides_the_environment(tmp_path: Path) -> None:
    environ = {"CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS": "/ip4/127.0.0.1/tcp/1"}

    config = load_config(
        _folder(tmp_path), environ, api_listen_multiaddrs=("/ip4/127.0.0.1/tcp/2",)
    )

    assert config.api.listen_multiaddrs == ("/ip4/127.0.0.1/tcp/2",)


@pytest.mark.parametrize("flag", ["listen_multiaddrs", "api_listen_multiaddrs"])
def test_a_malformed_address_on_the_command_line_is_refused_by_its_flag(
    tmp_path: Path, flag: str
) -> None:
    with pytest.raises(ConfigError, match=r"listen: '0\.0\.0\.0:9096' is not a multiaddr"):
        load_config(_folder(tmp_path), {}, **{flag: ("0.0.0.0:9096",)})


def test_default_settings_cause_no_warning(tmp_path: Path) -> None:
    ServiceJSON.default(tmp_path / "service.json").write()

    assert () == load_config(Folder(tmp_path), {"CLUSTER_PEERNAME": "ann"}).without_effect


def test_changed_settings_without_effect_are_reported(tmp_path: Path) -> None:
    service = {
        "cluster": {"peer_watch_interval": "1s", "peername": "ann"},
        "api": {"grpc": {}},
    }
    folder = _folder(tmp_path, json.dumps(service))

    found = load_config(folder, {"CLUSTER_IPFSPROXY_NODEMULTIADDRESS": "", "HOME": "/"})

    assert found.without_effect == (
        "cluster.peer_watch_interval", "api.grpc", "CLUSTER_IPFSPROXY_NODEMULTIADDRESS",
    )  # fmt: skip


def test_components_that_ipfs_cluster_keeps_are_kept_and_ignored(tmp_path: Path) -> None:
    document = {"monitor": {"something_new": {"a": [1]}}, "consensus": {"crdt": {}, "raft": {}}}
    folder = _folder(tmp_path, json.dumps(document))

    load_config(folder, {})
    ServiceJSON.read(folder.service_json).write()

    assert document == json.loads(folder.service_json.read_text())


@pytest.mark.parametrize(
    "key", [".".join((*c.path, s.key)) for c in COMPONENTS for s in c.settings]
)
def test_a_wrong_type_is_refused_naming_file_key_and_what_is_allowed(
    tmp_path: Path, key: str
) -> None:
    wrong = 7 if key.endswith(("_name", "credentials", "headers")) else [7]

    with pytest.raises(ConfigError, match="must be") as caught:
        _load_with(tmp_path, key, wrong)

    assert str(tmp_path / "service.json") in str(caught.value)
    assert f" {key}: " in str(caught.value)
    assert caught.value.exit_code == ExitCode.USAGE


@pytest.mark.parametrize(
    ("key", "value", "said"),
    [
        ("cluster.dial_peer_timeout", "1 second", "is not a duration"),
        ("consensus.raft.heartbeat_timeout", "1ms", "at least 0.005 s"),
        ("consensus.raft.max_append_entries", -1, "whole number of at least 1"),
        ("consensus.raft.max_append_entries", 5000, "max_append_entries must be from 1 to 1024"),
        ("consensus.raft.max_append_entries", True, "must be a whole number"),
        ("consensus.raft.max_append_entries", 1.5, "must be a whole number"),
        ("consensus.raft.leader_lease_timeout", "3s", "leader_lease_timeout must not be larger"),
        (
            "consensus.raft_node.trusted_peers",
            ["*"],
            "'*' is not allowed; it must be null, or a list",
        ),
        ("consensus.raft_node.previous_secret", "00" * 32, "only be used if cluster.secret is set"),
        ("cluster.listen_multiaddress", "localhost:9096", "is not a multiaddr"),
        ("cluster.listen_multiaddress", [], "must contain at least one address"),
        ("cluster.replication_factor_min", 3, "must both be -1"),
        ("api.restapi.max_header_bytes", 100, "of at least 4096"),
        ("api.restapi.basic_auth_credentials", {}, "at least one entry"),
        ("api.restapi.ssl_cert_file", "cert.pem", "ssl_key_file must be set, too"),
        ("api.restapi.headers", {"X A": ["1"]}, "header names"),
        ("api.restapi.headers", {"X-A": ["1\r\nX-B: 2"]}, "header names"),
        (
            "api.restapi.libp2p_listen_multiaddress",
            "/ip4/127.0.0.1/tcp/1",
            "a libp2p host of its own is not supported",
        ),
    ],
)
def test_a_bad_value_is_refused_with_what_is_allowed(
    tmp_path: Path, key: str, value: object, said: str
) -> None:
    with pytest.raises(ConfigError) as caught:
        _load_with(tmp_path, key, value)

    assert said in str(caught.value)


def test_a_bad_environment_variable_is_refused_by_its_name(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="environment: CLUSTER_RAFT_TRAILINGLOGS: 'many'"):
        load_config(_folder(tmp_path), {"CLUSTER_RAFT_TRAILINGLOGS": "many"})


@pytest.mark.parametrize("secret", ["abc", "Z" * 64, ["0" * 64]])
def test_a_malformed_secret_is_refused_and_never_shown(tmp_path: Path, secret: object) -> None:
    with pytest.raises(ConfigError, match=r"64 hexadecimal digits") as caught:
        _load_with(tmp_path, "cluster.secret", secret)

    assert str(secret) not in str(caught.value)


@pytest.mark.parametrize("mode", [0o604, 0o602, 0o644, 0o666])
def test_a_service_json_that_other_users_can_use_is_refused_with_the_chmod_to_run(
    tmp_path: Path, mode: int
) -> None:
    folder = _folder(tmp_path)
    folder.service_json.chmod(mode)

    with pytest.raises(ConfigError, match=f"{mode:04o}.*chmod 600 {folder.service_json}"):
        load_config(folder, {})


@pytest.mark.parametrize(
    "text",
    [
        '{"cluster": "SECRET"}',
        '{"cluster": ["SECRET"]}',
        '{"cluster": {"secret": {"SECRET": 1}}}',
        '{"cluster": {"secret": "SECRET", "secret": "SECRET"}}',
        '{"cluster": {"secret": "SECRET"',
        '{"cluster": {"private_key": ["SECRET"]}}',
        '{"api": {"restapi": {"basic_auth_credentials": "SECRET"}}}',
        '{"api": {"restapi": ["ann", "SECRET"]}}',
        '{"api": {"restapi": {"private_key": ["SECRET"]}}}',
        '{"api": "SECRET"}',
    ],
)
def test_no_error_about_service_json_shows_a_secret(tmp_path: Path, text: str) -> None:
    secret = "5ec12e7" * 9

    with pytest.raises(ConfigError) as caught:
        load_config(_folder(tmp_path, text.replace("SECRET", secret)), {})

    assert secret[:7] not in str(caught.value)


@pytest.mark.parametrize(
    "variable",
    [
        "CLUSTER_SECRET",
        "CLUSTER_RESTAPI_PRIVATEKEY",
        "CLUSTER_RESTAPI_BASICAUTHCREDENTIALS",
    ],
)
def test_no_error_about_the_environment_shows_a_secret(tmp_path: Path, variable: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load_config(_folder(tmp_path), {variable: "hunter2"})

    assert "hunter2" not in str(caught.value)


def test_secrets_are_not_in_a_repr(tmp_path: Path) -> None:
    config = load_config(_folder(tmp_path), {"CLUSTER_RESTAPI_BASICAUTHCREDENTIALS": "ann:hunter2"})

    assert "0" * 63 + "7" not in repr(config)
    assert "hunter2" not in repr(config)
    assert "0" * 63 + "7" not in repr(ServiceJSON.read(tmp_path / "service.json"))


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("", "is not JSON"),
        ('{"cluster": {', "is not JSON"),
        ("[" * 100_000, "is not JSON"),
        ('{"x": ' + "[" * 2000 + "]" * 2000 + "}", "nested too deeply"),
        ("[]", "must contain one JSON object"),
        ('{"cluster": {"secret": "00"}, "cluster": {}}', "cluster: is duplicated"),
        ('{"clutser": {"secret": "00"}}', "clutser: unknown key; did you mean cluster?"),
        ('{"cluster": 3}', "cluster: the value (not shown) is not allowed; it must be an object"),
        ('{"api": {"restapi": 3}}', "api.restapi: the value (not shown) is not allowed"),
        ('{"source": "http://example.org"}', "source: a configuration at a URL"),
        ('{"consensus": {"crdt": {}}}', "consensus.crdt: only Raft is supported"),
        (" " * 1_048_577, "has 1048577 bytes"),
    ],
)
def test_malformed_service_json_is_refused(tmp_path: Path, text: str, said: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load_config(_folder(tmp_path, text), {})

    assert said in str(caught.value)


def test_a_missing_file_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="cannot be read: No such file"):
        load_config(Folder(tmp_path), {})


def test_the_folder_comes_from_the_flag_then_the_environment_then_home() -> None:
    environ = {"RAFT_NODE_PATH": "/from/env"}

    assert Folder(Path("/from/flag")) == Folder.find("/from/flag", environ)
    assert Folder(Path("/from/env")) == Folder.find(None, environ)
    assert Folder(Path.home() / ".raft-node") == Folder.find(None, {})


def test_a_folder_that_was_not_initialised_says_what_to_run(tmp_path: Path) -> None:
    with pytest.raises(FolderError, match="raft-node init"):
        Folder(tmp_path).check_initialised()


def test_daemon_refuses_a_go_peers_folder_and_names_the_migrate_command(tmp_path: Path) -> None:
    (tmp_path / "raft").mkdir()
    (tmp_path / "raft/raft.db").write_bytes(b"")

    with pytest.raises(FolderError, match="migrate from-go"):
        Folder(tmp_path).check_not_go(tmp_path / "raft")
