"""An error of the daemon has the same exit code in a terminal, in JSON and in the journal."""

import errno
import logging
import os
from pathlib import Path

import pytest

from node.cli.main import main


@pytest.mark.parametrize("output", ["terminal", "json", "journal"])
@pytest.mark.parametrize(
    ("level", "fault", "code", "text"),
    [
        ("loud", errno.EIO, 2, "--loglevel"),
        ("info", errno.EACCES, 2, "Run as the owner"),
        ("info", errno.EIO, 1, "cannot use"),
    ],
)
def test_expected_error_keeps_its_exit_code_and_has_no_traceback(
    output: str,
    level: str,
    fault: int,
    code: int,
    text: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
) -> None:
    def fail(_daemon: object) -> None:
        raise OSError(fault, os.strerror(fault), str(tmp_path))

    monkeypatch.setattr("node.daemon.run.run_daemon", fail)
    monkeypatch.setattr(logging.Logger, "setLevel", lambda *_: None)  # Levels outlast the test.
    if output == "journal":
        monkeypatch.setenv("JOURNAL_STREAM", f"{os.fstat(2).st_dev}:{os.fstat(2).st_ino}")
    log_format = "json" if output == "json" else "text"

    with pytest.raises(SystemExit) as ended:
        main(["-c", str(tmp_path), "--loglevel", level, "daemon", "--log-format", log_format])

    said = capfd.readouterr().err
    assert (code, True, False) == (ended.value.code, text in said, "Traceback" in said)
    assert (output == "journal") == said.startswith("<3>")
