"""The setting ``api_users``, and what a migration to Go makes of it."""

import json
from pathlib import Path

import pytest

from node.config import Folder, NodeConfig, ServiceJSON, load_config
from node.config.users import Role, User
from node.errors import ConfigError
from node.migration.go_settings import check_variables_for_go, files_for_go

_ANN = '"ann": {"password": "hunter2", "role": "read"}'
_ROOT = '"root": {"password": "sesame", "role": "admin"}'


def _text(users: str, restapi: str = "", key: str = "api_users") -> str:
    apis = f'"restapi": {{{restapi}}}, "pinsvcapi": {{}}, "ipfsproxy": {{}}'
    return f'{{"consensus": {{"raft_node": {{"{key}": {{{users}}}}}}}, "api": {{{apis}}}}}'


def _load(folder: Path, text: str, mode: int = 0o600, **environ: str) -> NodeConfig:
    (folder / "service.json").write_text(text)
    (folder / "service.json").chmod(mode)
    return load_config(Folder(folder), environ)


def _for_go(text: str) -> dict[str, dict[str, object]]:
    return json.loads(files_for_go({"service.json": text.encode()})[0]["service.json"])


def test_users_guard_all_three_apis(tmp_path: Path) -> None:
    config = _load(tmp_path, _text(_ANN))

    for api in (config.api, config.pinning_service, config.proxy):
        assert {"ann": User("hunter2", Role.READ)} == api.users
    assert "hunter2" not in repr((config, config.values))


def test_users_come_from_a_variable(tmp_path: Path) -> None:
    config = _load(tmp_path, _text(_ANN), CLUSTER_RAFTNODE_APIUSERS="bob:write:a:b")

    assert {"bob": User("a:b", Role.WRITE)} == config.api.users


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (_text(""), "at least one user"),
        (_text('"ann": "hunter2"'), "exactly the keys"),
        (_text('"ann:hunter2": {}'), "has a colon"),
        (_text('"ann": {"password": "read", "role": "hunter2"}'), "the role of user ann"),
        (_text(f"{_ANN}, {_ANN}"), "twice"),
        (_text(_ANN, '"basic_auth_credentials": {"ann": "hunter2"}'), "is also in api.restapi"),
        (_text(_ANN, key="api_user"), "did you mean api_users"),
        (_text(_ANN, key="users"), "api_users is not set"),
    ],
)
def test_bad_users_are_refused_without_their_passwords(
    tmp_path: Path, text: str, problem: str
) -> None:
    with pytest.raises(ConfigError, match=problem) as caught:
        _load(tmp_path, text)

    assert "hunter2" not in str(caught.value)


def test_file_with_users_must_be_private(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="has secrets"):
        _load(tmp_path, _text(_ANN), 0o644)


def test_file_of_init_force_keeps_the_users_on_all_three_apis(tmp_path: Path) -> None:
    path = tmp_path / "service.json"
    new = ServiceJSON.default(path)

    new.keep_api_access(ServiceJSON(path, json.loads(_text(_ANN))))

    config = _load(tmp_path, json.dumps(new.document))
    for api in (config.api, config.pinning_service, config.proxy):
        assert (True, ["ann"]) == (api.is_enabled, list(api.users))


def test_go_gets_only_the_admins_and_no_proxy(tmp_path: Path) -> None:
    document = _for_go(_text(f"{_ANN}, {_ROOT}"))

    admins = {"basic_auth_credentials": {"root": "sesame"}}
    assert {"restapi": admins, "pinsvcapi": admins} == document["api"]
    back = _load(tmp_path, json.dumps(document)).api.users
    assert {"ann": Role.READ, "root": Role.ADMIN} == {name: back[name].role for name in back}


def test_go_gets_no_api_without_an_admin() -> None:
    document = _for_go(_text(_ANN, '"basic_auth_credentials": {"root": "sesame"}'))

    assert ["restapi"] == list(document["api"])
    with pytest.raises(ConfigError, match="has no admin"):
        _for_go(_text(_ANN))
    with pytest.raises(ConfigError, match="Go ignores this variable"):
        check_variables_for_go({"CLUSTER_RAFTNODE_APIUSERS": "ann:read:a"})
