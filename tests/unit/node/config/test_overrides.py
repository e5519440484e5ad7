"""A variable never overrides a secret or a password of service.json without a word."""

from pathlib import Path

import pytest

from node.config import Folder, NodeConfig, ServiceJSON, load_config
from node.config.overrides import check_secret_change, override_warnings
from node.errors import ConfigError

OLD, NEW, RANDOM = "0a" * 32, "1b" * 32, "2c" * 32
SECRET, PREVIOUS = "CLUSTER_SECRET", "CLUSTER_RAFTNODE_PREVIOUSSECRET"
DIFFERENT = f"{SECRET} overrides a different cluster.secret"
STAYS_VALID = f"{PREVIOUS} overrides service.json, so the previous secret stays valid"
EQUAL = "the previous secret equals the secret in use"


def _config(folder: Path, secret: str, previous: str, environ: dict[str, str]) -> NodeConfig:
    service = ServiceJSON.default(folder / "service.json")
    service.set(("cluster",), "secret", secret)
    service.set(("consensus", "raft_node"), "previous_secret", previous)
    service.write()
    return load_config(Folder(folder), environ)


@pytest.mark.parametrize("environ", [{SECRET: OLD}, {SECRET: OLD.upper(), PREVIOUS: OLD}])
def test_new_secret_in_the_file_is_refused_while_the_variable_has_the_previous_one(
    tmp_path: Path, environ: dict[str, str]
) -> None:
    config = _config(tmp_path, NEW, OLD, environ)  # Commands such as `status` must still load it.

    with pytest.raises(ConfigError, match=f"Set {SECRET} to the new secret") as refusal:
        check_secret_change(config)

    assert not any(secret in str(refusal.value).lower() for secret in (OLD, NEW))


@pytest.mark.parametrize(
    ("secret", "previous", "environ", "expected"),
    [
        pytest.param(NEW, OLD, {}, [], id="no variable"),
        pytest.param("", "", {SECRET: NEW}, [], id="only the variable"),
        pytest.param(NEW.upper(), OLD, {SECRET: NEW, PREVIOUS: OLD}, [], id="saved by init"),
        pytest.param(NEW, "", {PREVIOUS: ""}, [], id="revoked in both"),
        pytest.param(RANDOM, "", {SECRET: OLD}, [DIFFERENT], id="random secret of Go"),
        pytest.param("placeholder", "", {SECRET: OLD}, [DIFFERENT], id="placeholder"),
        pytest.param(NEW, "", {SECRET: ""}, [], id="empty variable"),
        pytest.param(OLD, OLD, {SECRET: NEW}, [DIFFERENT], id="new secret in the variable"),
        pytest.param(NEW, "", {PREVIOUS: OLD}, [STAYS_VALID], id="revoked only in the file"),
        pytest.param(NEW, OLD, {PREVIOUS: ""}, [f"{PREVIOUS} overrides a different"], id="revoked"),
        pytest.param(OLD, OLD, {}, [EQUAL], id="copied"),
        pytest.param(
            RANDOM, "", {SECRET: OLD, PREVIOUS: OLD}, [DIFFERENT, STAYS_VALID, EQUAL], id="template"
        ),
    ],
)
def test_other_combinations_of_secrets_start_and_warn_of_what_is_overridden(
    tmp_path: Path, secret: str, previous: str, environ: dict[str, str], expected: list[str]
) -> None:
    config = _config(tmp_path, secret, previous, environ)

    check_secret_change(config)
    warnings = list(override_warnings(config))

    assert len(expected) == len(warnings)
    assert all(map(str.startswith, warnings, expected, strict=False)), warnings
    assert not any(each in str(warnings).lower() for each in (OLD, NEW, RANDOM))


@pytest.mark.parametrize(
    ("name", "stored", "variable", "same"),
    [
        (
            "consensus.raft_node.api_users",
            {"ann": {"password": "first", "role": "admin"}},
            "CLUSTER_RAFTNODE_APIUSERS",
            "ann:admin:first",
        ),
        (
            "api.restapi.basic_auth_credentials",
            {"ann": "first"},
            "CLUSTER_RESTAPI_BASICAUTHCREDENTIALS",
            "ann:first",
        ),
    ],
)
def test_variable_that_overrides_another_password_is_named(
    tmp_path: Path, name: str, stored: dict, variable: str, same: str
) -> None:
    service = ServiceJSON.default(tmp_path / "service.json")
    service.update({name: stored})
    service.write()

    equal = load_config(Folder(tmp_path), {variable: same})
    [warning] = override_warnings(load_config(Folder(tmp_path), {variable: f"{same}-leaked"}))

    assert [] == list(override_warnings(equal))
    assert warning.startswith(f"{variable} overrides a different {name}")
    assert "first" not in warning


def test_variable_that_names_a_file_with_the_secret_is_listed_as_without_effect(
    tmp_path: Path,
) -> None:
    config = _config(tmp_path, OLD, "", {"CLUSTER_SECRET_FILE": "/run/secrets/new"})

    assert ("CLUSTER_SECRET_FILE",) == config.without_effect
