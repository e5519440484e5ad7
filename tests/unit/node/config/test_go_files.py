"""Files and variables with which Go runs mean the same here, or are refused with all reasons."""

import json
import os
from pathlib import Path
from typing import Any

import pytest

from node.config import Folder, NodeConfig, ServiceJSON, load_config
from node.errors import ConfigError
from tests.support.node.go_service import go_service, patched

PEER = "12D3KooWMouSYH5NswSHYzd2CaDBS7XPvHCyHswANCS2W24r74E6"
TCP = "/ip4/192.0.2.1/tcp/9096"
PASSWORD = {"ann": "secret"}


def _load(
    folder: Path, content: dict[str, Any] | str | bytes, mode: int = 0o600, **environ: str
) -> NodeConfig:
    """Load a whole file, or the file of a Go peer with a merge patch."""
    text = json.dumps(go_service(content)) if isinstance(content, dict) else content
    (folder / "service.json").write_bytes(text.encode() if isinstance(text, str) else text)
    (folder / "service.json").chmod(mode)
    return load_config(Folder(folder), environ)


def _patch(name: str, value: object) -> dict[str, Any]:
    first, _, rest = name.partition(".")
    return {first: _patch(rest, value) if rest else value}


def _ignored(folder: Path, content: dict[str, Any], **environ: str) -> set[str]:
    """Return what the warning names besides that about the unchanged file."""
    usual = _load(folder, {}).without_effect
    return set(_load(folder, content, **environ).without_effect).difference(usual)


# -- unknown keys


@pytest.mark.parametrize("is_on", [True, False])
def test_tracing_is_named_in_the_warning_only_if_it_is_on(tmp_path: Path, *, is_on: bool) -> None:
    config = _load(tmp_path, _patch("observations.tracing.enable_tracing", is_on))

    assert is_on == ("observations.tracing" in config.without_effect)


def test_misspelled_protection_below_tracing_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="unpin_disable is not set"):
        _load(tmp_path, _patch("observations.tracing.unpin_disabled", value=True))


@pytest.mark.parametrize(
    "name",
    [
        "cluster.ipfs_sync_interval", "cluster.replication_factor", "cluster._comment",
        "monitor.pubsubmon.failure_threshold", "monitor.monbasic", "pin_tracker.maptracker",
        "ipfs_connector.ipfshttp.pin_method", "ipfs_connector.ipfshttp.proxy_listen_multiaddress",
        "api.restapi.listen_multiaddress", "consensus.raft.trusted_peers", "sharder",
        "cluster.id", "cluster.private_key",
    ],
)  # fmt: skip
def test_retired_or_unknown_key_is_only_named(tmp_path: Path, name: str) -> None:
    assert {name} == _ignored(tmp_path, _patch(name, "1"))


def test_warning_suggests_the_key_that_was_meant(tmp_path: Path) -> None:
    assert {"consensus.raft.heartbeat_timout (did you mean heartbeat_timeout?)"} == _ignored(
        tmp_path, _patch("consensus.raft.heartbeat_timout", "1s")
    )


@pytest.mark.parametrize(
    ("name", "value", "meant"),
    [
        ("cluster.secrte", "", "secret"),
        ("cluster.cluster_secret", "00", "secret"),
        ("cluster.follower", True, "follower_mode"),
        ("cluster.listen_multiaddresses", [TCP], "listen_multiaddress"),
        ("api.restapi.basic_auth_creds", PASSWORD, "basic_auth_credentials"),
        ("api.restapi.basic_auth", PASSWORD, "basic_auth_credentials"),
        ("api.pinsvcapi.basicAuthCredentials", PASSWORD, "basic_auth_credentials"),
        ("api.restapi.ssl_cert", "a.pem", "ssl_cert_file"),
        ("api.restapi.tls_key_file", "a.pem", "ssl_key_file"),
        ("consensus.raft_node.trusted_peer", [], "trusted_peers"),
        ("ipfs_connector.ipfshttp.unpin_disabled", True, "unpin_disable"),
        ("ipfs_connector.ipfshttp.disable_unpinning", True, "unpin_disable"),
        ("ipfs_connector.ipfs_http", {"unpin_disable": True}, "ipfshttp"),
        ("ipfs_conector", {"ipfshttp": {"unpin_disable": True}}, "ipfs_connector"),
        ("api.RestAPI", {"basic_auth_credentials": PASSWORD}, "restapi"),
    ],
)
def test_near_miss_of_a_guard_is_refused(
    tmp_path: Path, name: str, value: object, meant: str
) -> None:
    with pytest.raises(ConfigError, match=rf" {name}: unknown key; did you mean {meant}\?"):
        _load(tmp_path, _patch(name, value))


@pytest.mark.parametrize("name", ["secret", "api.basic_auth_credentials", "cluster.unpin_disable"])
def test_protection_in_a_wrong_section_is_refused(tmp_path: Path, name: str) -> None:
    with pytest.raises(ConfigError, match=f" {name}: protects nothing"):
        _load(tmp_path, _patch(name, PASSWORD))


def test_near_miss_of_a_variable_is_refused_only_if_the_protection_is_off(tmp_path: Path) -> None:
    typo = {"CLUSTER_RESTAPI_BASICAUTHCREDS": "ann:secret"}

    with pytest.raises(ConfigError, match="did you mean CLUSTER_RESTAPI_BASICAUTHCREDENTIALS"):
        _load(tmp_path, {}, **typo)
    assert {*typo} == _ignored(
        tmp_path, _patch("api.restapi.basic_auth_credentials", PASSWORD), **typo
    )


@pytest.mark.parametrize(
    ("unknown", "below", "value", "meant"),
    [
        ("ipfs_connector.ipfs", ".unpin_disable", True, "ipfs_connector.ipfshttp.unpin_disable"),
        ("kubo", ".ipfshttp.unpin_disable", True, "ipfs_connector.ipfshttp.unpin_disable"),
        ("cluster.unpin_disabled", "", True, "ipfs_connector.ipfshttp.unpin_disable"),
        ("consensus.raft.followerMode", "", True, "cluster.follower_mode"),
        ("api.restapi.auth", ".basic_auth_creds", PASSWORD, "api.restapi.basic_auth_credentials"),
    ],
)
def test_protection_in_an_unknown_place_is_refused_only_while_it_is_off(
    tmp_path: Path, unknown: str, below: str, value: object, meant: str
) -> None:
    misplaced = _patch(unknown + below, value)

    with pytest.raises(ConfigError, match=f" {unknown}: is unknown, so {meant} is not set"):
        _load(tmp_path, misplaced)
    assert {unknown} == _ignored(tmp_path, patched(misplaced, _patch(meant, value)))


@pytest.mark.parametrize(
    ("variable", "meant"),
    [
        ("CLUSTER_UNPINDISABLE", "IPFSHTTP_UNPINDISABLE"),
        ("CLUSTER_IPFS_HTTP_UNPIN_DISABLE", "IPFSHTTP_UNPINDISABLE"),
        ("CLUSTER_RAFT_FOLLOWERMODE", "FOLLOWERMODE"),
        ("CLUSTER_API_BASICAUTHCREDS", "RESTAPI_BASICAUTHCREDENTIALS"),
        ("CLUSTER_PINSVCAPI_BASICAUTH", "PINSVCAPI_BASICAUTHCREDENTIALS"),
    ],
)
def test_variable_of_a_protection_with_a_wrong_prefix_is_refused(
    tmp_path: Path, variable: str, meant: str
) -> None:
    with pytest.raises(ConfigError, match=rf"{variable}: .* did you mean CLUSTER_{meant}\?$"):
        _load(tmp_path, {}, **{variable: "true"})
    assert {variable} == _ignored(tmp_path, {}, **{variable: "false"})


def test_password_for_an_api_that_is_off_is_only_named(tmp_path: Path) -> None:
    password = {"CLUSTER_PINSVCAPI_BASICAUTHCREDENTIALS": "ann:secret"}

    assert {*password} == _ignored(tmp_path, {"api": {"pinsvcapi": None}}, **password)


def test_null_in_a_tag_or_as_the_daemon_of_the_proxy_is_empty(tmp_path: Path) -> None:
    service = go_service({})
    service["informer"]["tags"]["tags"] = {"region": None}
    service["api"]["ipfsproxy"]["node_multiaddress"] = None

    config = _load(tmp_path, json.dumps(service))

    assert {"region": ""} == config.metrics.tags
    assert config.ipfs.node_multiaddr == config.proxy_target.node_multiaddr


def test_warning_shows_no_misplaced_secret_and_has_a_limit(tmp_path: Path) -> None:
    keys = {"5ec12e7" * 9: 1, "\x1b[2J": 1} | {f"k{number}": 1 for number in range(200)}

    ignored = _load(tmp_path, json.dumps({"cluster": keys})).without_effect

    assert ("cluster.(a key of 63 characters)", "cluster.'\\x1b[2J'") == ignored[:2]
    assert ("and 102 more",) == ignored[100:]


def test_settings_of_a_program_must_be_known_and_well_formed(tmp_path: Path) -> None:
    _load(tmp_path, {})
    settings = {"cluster.peernam": "a", "consensus.raft.heartbeat_timeout": "soon"}

    with pytest.raises(ConfigError, match=r"such as cluster.peername\n.*'soon' is not a duration"):
        load_config(Folder(tmp_path), {}, settings=settings)


@pytest.mark.parametrize(
    "section",
    [
        {"ipfs_connector": {"ipfshttp": {"auth_secret": "bearer:a"}}},
        {"api": {"ipfsproxy": {"node_auth_secret": "bearer:a"}}},
    ],
)
def test_secret_for_kubo_must_not_be_readable_by_everybody(
    tmp_path: Path, section: dict[str, Any]
) -> None:
    _load(tmp_path, {"cluster": {"secret": ""}}, 0o644)
    with pytest.raises(ConfigError, match="has secrets, but other users can access it"):
        _load(tmp_path, {"cluster": {"secret": ""}} | section, 0o644)


def test_all_reasons_are_given_at_once(tmp_path: Path) -> None:
    patch = {
        "source": "http://localhost/service.json",
        "cluster": {"secret": "abc", "listen_multiaddress": 7, "replication_factor_min": 2},
        "consensus": {"raft": {"leader_lease_timeout": "9s"}},
        "api": {"restapi": {"basic_auth": PASSWORD, "libp2p_listen_multiaddress": TCP}},
    }

    with pytest.raises(ConfigError) as caught:
        _load(tmp_path, patch, 0o644, CLUSTER_RAFT_TRAILINGLOGS="many")

    assert [
        "has secrets, but other users can access it (mode 0644); run", "cluster.secret",
        "cluster.listen_multiaddress", "CLUSTER_RAFT_TRAILINGLOGS", "api.restapi.basic_auth",
        "source", "cluster.replication_factor_min", "api.restapi.libp2p_listen_multiaddress",
        "consensus.raft",
    ] == [line.split(": ")[1] for line in str(caught.value).splitlines()]  # fmt: skip


# -- Go's JSON


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-be", "utf-16-le"])
def test_file_may_be_saved_on_windows(tmp_path: Path, encoding: str) -> None:
    text = '{\r\n"cluster": {"peername": "Zoë"}}\r\n'

    assert "Zoë" == _load(tmp_path, text.encode(encoding)).cluster.peername


@pytest.mark.parametrize("bad", [b"\xeb", rb"\ud800"])
def test_bad_character_is_replaced_as_in_go(tmp_path: Path, bad: bytes) -> None:
    assert (
        "Zo\ufffd" == _load(tmp_path, b'{"cluster": {"peername": "Zo%s"}}' % bad).cluster.peername
    )


def test_keys_match_in_any_case_but_components_do_not(tmp_path: Path) -> None:
    text = '{"API": {"restapi": {"Basic_Auth_Credentials": {"Ann": "x"}}, "PinSvcAPI": {}}}'

    config = _load(tmp_path, text)

    assert ({"Ann": "x"}, False) == (config.api.basic_auth, config.pinning_service.is_enabled)


def test_last_duplicate_counts_and_sections_are_merged(tmp_path: Path) -> None:
    text = """{"cluster": {"peername": "a", "PeerName": "b", "peername": null},
        "api": {"restapi": {}}, "api": {"pinsvcapi": {}}}"""

    config = _load(tmp_path, text)

    assert "b" == config.cluster.peername
    assert (True, True) == (config.api.is_enabled, config.pinning_service.is_enabled)
    assert ("the first cluster.peername of two",) == config.without_effect


@pytest.mark.parametrize(
    "restapi",
    [
        '{"basic_auth_credentials": {"a": "b"}, "BASIC_AUTH_CREDENTIALS": null}',
        '{"basic_auth_credentials": {"a": "b"}}, "restapi": {}',
    ],
)
def test_duplicate_that_removes_a_password_is_refused(tmp_path: Path, restapi: str) -> None:
    with pytest.raises(ConfigError, match="is duplicated"):
        _load(tmp_path, f'{{"api": {{"restapi": {restapi}}}}}')


@pytest.mark.parametrize(
    ("name", "given", "meaning"),
    [
        ("cluster.secret", None, ""),
        ("cluster.disable_repinning", None, False),
        ("cluster.replication_factor_min", None, -1),
        ("cluster.announce_multiaddress", "", ()),
        ("cluster.mdns_interval", "", 10),
        ("cluster.dial_peer_timeout", "500us", 0.001),
        ("consensus.raft.commit_retries", None, 0),
        ("consensus.raft.heartbeat_timeout", "0ms", 1),
        ("consensus.raft.heartbeat_timeout", "1 second", 1),
        ("consensus.raft.init_peerset", ["", PEER], (PEER,)),
        ("api.restapi.libp2p_listen_multiaddress", "", ()),
        ("api.restapi.read_header_timeout", "", 5),
        ("api.restapi.idle_timeout", None, 120),
        ("api.restapi.cors_allowed_origins", None, ()),
        ("pin_tracker.stateless.priority_pin_max_retries", 0, 5),
        ("allocator.balanced.allocate_by", None, ("tag:group", "freespace")),
        ("informer.tags.tags", None, {}),
        ("informer.pinqueue.weight_bucket_size", None, 0),
    ],
)
def test_empty_value_means_what_it_means_in_go(
    tmp_path: Path, name: str, given: object, meaning: object
) -> None:
    document = table = go_service({})
    *path, key = name.split(".")
    for part in path:
        table = table[part]
    table[key] = given

    assert meaning == _load(tmp_path, json.dumps(document)).values[name]
    assert meaning == _load(tmp_path, _patch(name, given)).values[name]  # null removes the key.


@pytest.mark.parametrize(("origin", "may_post"), [("https://example.org", True), ("*", False)])
def test_no_cors_methods_let_only_named_origins_post(
    tmp_path: Path, origin: str, may_post: bool
) -> None:
    patch = _patch("api.restapi", {"cors_allowed_origins": [origin], "cors_allowed_methods": []})

    methods = _load(tmp_path, patch).api.cors_allowed_methods

    assert (True, may_post) == ("GET" in methods, "POST" in methods)


def test_password_in_the_address_of_kubo_is_not_shown(tmp_path: Path) -> None:
    url = "http://ann:hidden@localhost:5001"

    with pytest.raises(ConfigError, match="cannot contain a user or a password") as caught:
        _load(tmp_path, {}, CLUSTER_IPFSHTTP_NODEMULTIADDRESS=url)

    assert "hidden" not in str(caught.value)


def test_empty_password_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="a password is empty"):
        _load(tmp_path, _patch("api.restapi.basic_auth_credentials", PASSWORD | {"bob": ""}))


def test_extreme_durations_of_go_are_accepted(tmp_path: Path) -> None:
    patch = _patch("consensus.raft.commit_timeout", "1ms") | _patch("cluster.mdns_interval", "-1s")

    config = _load(tmp_path, patch)

    assert (0.005, 0) == (config.consensus.raft.commit_timeout_s, config.cluster.mdns_interval_s)


def test_raft_runs_if_crdt_is_null_but_not_if_raft_is(tmp_path: Path) -> None:
    assert () == _load(tmp_path, '{"consensus": {"crdt": null}}').without_effect
    with pytest.raises(ConfigError, match="only Raft"):
        _load(tmp_path, '{"consensus": {"crdt": {}, "raft": null}}')


def test_absolute_peerstore_file_of_go_is_in_the_folder(tmp_path: Path) -> None:
    (tmp_path / "peers.txt").touch()

    config = _load(tmp_path, _patch("cluster.peerstore_file", "/peers.txt"))

    assert tmp_path / "peers.txt" == config.cluster.peerstore


# -- absent sections


def test_absent_allocator_and_informers_mean_what_they_mean_in_go(tmp_path: Path) -> None:
    patch = {"allocator": None, "informer": {"tags": None, "pinqueue": None}}
    environ = {"CLUSTER_BALANCED_ALLOCATEBY": "pinqueue", "CLUSTER_TAGS_TAGS": "a:b"}

    metrics = _load(tmp_path, patch, **environ).metrics

    assert (("freespace",), {"disk"}) == (metrics.allocate_by, metrics.informers)
    assert {*environ} == _ignored(tmp_path, patch, **environ)


def test_all_defaults_run_without_any_informer_also_after_one_is_changed(tmp_path: Path) -> None:
    usual = _load(tmp_path, {}).metrics

    assert usual == _load(tmp_path, {"allocator": None, "informer": None}).metrics
    assert (
        usual
        == load_config(Folder(tmp_path), {}, settings={"informer.tags.metric_ttl": "30s"}).metrics
    )


# -- addresses


@pytest.mark.parametrize(
    "other",
    [
        "/ip4/192.0.2.1/udp/9096/quic",
        "/ip6/::/udp/9096/quic-v1/webtransport/certhash/uEiAkH5a4DPGKUuOBjYw0CgwjvcJCJMD2K_1aluKR_tpevQ",
        "/ip4/192.0.2.1/udp/9096/webrtc-direct",
        f"{TCP}/p2p/{PEER}/p2p-circuit",
    ],
)
@pytest.mark.parametrize("key", ["listen_multiaddress", "announce_multiaddress", "peer_addresses"])
def test_address_of_another_transport_is_skipped(tmp_path: Path, key: str, other: str) -> None:
    end, name = f"/p2p/{PEER}" if key == "peer_addresses" else "", f"cluster.{key}"
    variable = {f"CLUSTER_{key.replace('_', '').upper()}": f"{other}{end},{TCP}{end}"}

    for config in (
        _load(tmp_path, _patch(name, [other + end, TCP + end])),
        _load(tmp_path, {}, **variable),
    ):
        assert (TCP + end,) == config.values[name]
        assert f"{other}{end} in {name}" in config.without_effect


def test_address_of_a_peer_without_its_id_is_skipped(tmp_path: Path) -> None:
    patch = _patch("cluster.peer_addresses", [TCP, "/dnsaddr/localhost"])

    assert ("/dnsaddr/localhost",) == _load(tmp_path, patch).cluster.peer_addresses


def test_address_that_a_wildcard_covers_is_not_bound_again(tmp_path: Path) -> None:
    kept = ["/ip4/0.0.0.0/tcp/9096", "/ip4/127.0.0.1/tcp/9196", "/ip6/::1/tcp/9096"]
    patch = _patch("cluster.listen_multiaddress", ["/ip4/127.0.0.1/tcp/9096", *kept])

    assert tuple(kept) == _load(tmp_path, patch).cluster.listen_multiaddrs


def test_listen_option_skips_quic_but_needs_another_address(tmp_path: Path) -> None:
    folder, quic = _load(tmp_path, {}).folder, "/ip4/0.0.0.0/udp/1/quic-v1"

    assert (TCP,) == load_config(
        folder, {}, listen_multiaddrs=(quic, TCP)
    ).cluster.listen_multiaddrs
    with pytest.raises(ConfigError, match="--listen: must contain at least one address"):
        load_config(folder, {}, listen_multiaddrs=(quic,))


# -- variables


@pytest.mark.parametrize(
    ("name", "in_file", "text", "meaning"),
    [
        ("cluster.peername", "ann", "", "ann"),
        ("cluster.mdns_interval", "0s", "", 0),
        ("consensus.raft.network_timeout", "7s", "soon", 7),
        ("consensus.raft.trailing_logs", 7, "0", 7),
        ("consensus.raft.trailing_logs", 7, "0x10", 16),
        ("consensus.raft.trailing_logs", 7, "010", 8),
        ("allocator.balanced.allocate_by", ["pinqueue"], "", ("pinqueue",)),
        ("api.restapi.headers", {}, "Server:ann", {"Server": ("ann",)}),
        ("ipfs_connector.ipfshttp.unpin_disable", False, "true", True),
    ],
)
def test_variable_means_what_it_means_in_go(
    tmp_path: Path, name: str, in_file: object, text: str, meaning: object
) -> None:
    *_, component, key = name.upper().replace("_", "").split(".")
    variable = f"CLUSTER_{component}_{key}".replace("CLUSTER_CLUSTER", "CLUSTER")

    assert meaning == _load(tmp_path, _patch(name, in_file), **{variable: text}).values[name]


def test_empty_variables_do_not_switch_tls_off(tmp_path: Path) -> None:
    patch = _patch("api.restapi", {"ssl_cert_file": "cert", "ssl_key_file": "key"})

    config = _load(tmp_path, patch, CLUSTER_RESTAPI_SSLCERTFILE="", CLUSTER_RESTAPI_SSLKEYFILE="")

    assert tmp_path / "cert" == config.api.ssl_cert_file


# -- the file


def test_file_without_secrets_may_be_a_link_that_all_can_read_but_not_change(
    tmp_path: Path,
) -> None:
    (tmp_path / "service.json").symlink_to(tmp_path / "mounted")
    patch = _patch("cluster.secret", "")

    assert "ab" * 32 == _load(tmp_path, patch, 0o644, CLUSTER_SECRET="ab" * 32).cluster.secret_hex
    with pytest.raises(ConfigError, match=r"others can change it \(mode 0666\)"):
        _load(tmp_path, patch, 0o666)
    with pytest.raises(ConfigError, match="has secrets"):
        _load(tmp_path, patch | _patch("api.restapi.basic_auth_credentials", PASSWORD), 0o644)


def test_named_pipe_is_refused_without_waiting(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "service.json")

    with pytest.raises(ConfigError, match="is not a regular file"):
        ServiceJSON.read(tmp_path / "service.json")
