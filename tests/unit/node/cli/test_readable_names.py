"""A name in any script stays readable in service.json."""

import json

import pytest

from tests.support.node.cli_runner import Run


@pytest.mark.parametrize(("name", "written"), [("東京", "東京"), ("a\udcff", "a\\udcff")])
def test_init_writes_the_name_of_the_peer_as_text(run: Run, tmp_path, name, written):
    run("init", "-c", str(tmp_path / "peer"), "--peername", name)

    text = (tmp_path / "peer" / "service.json").read_text(encoding="utf-8")
    assert f'"peername": "{written}"' in text
    assert json.loads(text)["cluster"]["peername"] == name
