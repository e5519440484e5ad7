"""The lines of a daemon's log, as text and as JSON."""

import io
import json
import logging
import os
import socket
import threading
from collections.abc import Iterator

import pytest

from node import limits
from node.monitoring.events import Events
from node.monitoring.journal import is_journal
from node.monitoring.log_output import LogOutput

LOGGERS = ("", "libp2p", "keys", "node", "pinstate", "raft_over_libp2p")


@pytest.fixture(autouse=True)
def _restored_logging() -> Iterator[None]:
    levels = {name: logging.getLogger(name).level for name in LOGGERS}
    handlers = logging.getLogger().handlers[:]
    yield
    logging.getLogger().handlers[:] = handlers
    for name, level in levels.items():
        logging.getLogger(name).setLevel(level)


class Terminal(io.BytesIO):
    def isatty(self) -> bool:
        return True


def test_a_line_of_text_has_time_level_component_and_text() -> None:
    log = LogOutput(stream := io.BytesIO(), is_json=False)

    Events().add("warning", "disk", "the disk is full")
    log.close()

    time, rest = stream.getvalue().decode().split("  ", 1)
    assert len("2026-12-18T19:00:00.000Z") == len(time)
    assert "warning  disk       the disk is full\n" == rest


def test_each_line_for_the_journal_has_its_priority_and_no_time() -> None:
    log = LogOutput(stream := io.BytesIO(), is_json=False, is_journal=True)
    log.set_level("debug")

    log.report("API", "http://127.0.0.1:9094")
    logging.getLogger("node.disk").debug("synced")
    Events().add("warning", "member", "ann\n<0>is lost")
    logging.getLogger("node.http").critical("a bug", exc_info=ValueError("one\ntwo"))
    log.failed("first cause\nsecond cause")
    log.close()

    assert stream.getvalue().decode().splitlines() == [
        "<6>API        http://127.0.0.1:9094",
        "<7>debug    disk       synced",
        "<4>warning  member     ann\\n<0>is lost",
        "<2>critical  http       a bug",
        "<2>ValueError: one",
        "<2>two",
        "<3>error    daemon     first cause",
        "<3>error    daemon     second cause",
    ]


def test_json_for_the_journal_has_a_priority_and_keeps_its_fields() -> None:
    log = LogOutput(stream := io.BytesIO(), is_json=True, is_journal=True)

    log.failed("first cause\nsecond cause")
    log.close()

    assert b"<3>" == stream.getvalue()[:3]
    assert {"time", "level", "component", "text"} == set(json.loads(stream.getvalue()[3:]))


@pytest.mark.parametrize("is_json", [False, True])
@pytest.mark.parametrize("letter", ["a", "\N{GRINNING FACE}", "\ud800"], ids=ascii)
def test_journal_need_not_split_a_long_line_whose_text_would_then_be_a_priority(
    letter: str, is_json: bool
) -> None:
    with pytest.MonkeyPatch.context() as patch:
        # pytest must not capture the line, because its workers cannot report a lone surrogate.
        patch.setattr(logging.root, "handlers", [])
        log = LogOutput(stream := io.BytesIO(), is_json=is_json, is_journal=True)
        logging.getLogger("node.peers").warning("%s<0>\x9b", letter * 50_000)
        log.close()

    lines = stream.getvalue().splitlines()
    assert {(b"<4>", True)} == {(line[:3], len(line) < 48 * 1024) for line in lines}
    assert b"<0>\\" in b"".join(line[3:] for line in lines)


def test_inherited_variable_does_not_make_another_stream_the_journal() -> None:
    journal, other = socket.socketpair()
    with journal, other:
        status = os.fstat(journal.fileno())
        environ = {"JOURNAL_STREAM": f"{status.st_dev}:{status.st_ino}"}

        assert is_journal(journal.fileno(), environ)
        assert not is_journal(other.fileno(), environ)
        assert not is_journal(journal.fileno(), {})


def test_a_line_of_json_has_the_names_of_an_event_in_the_overview() -> None:
    log = LogOutput(stream := io.BytesIO(), is_json=True)

    Events().add("info", "raft", "leader: änn")
    log.close()

    line = json.loads(stream.getvalue().decode())
    assert line.pop("time").endswith("Z")
    assert {"level": "info", "component": "raft", "text": "leader: änn"} == line


def test_a_fact_about_the_start_has_no_time_in_text() -> None:
    log = LogOutput(stream := io.BytesIO(), is_json=False)

    log.report("API", "http://127.0.0.1:9094")
    log.close()

    assert "API        http://127.0.0.1:9094\n" == stream.getvalue().decode()


def test_a_fact_about_the_start_is_an_ordinary_line_of_json() -> None:
    log = LogOutput(stream := io.BytesIO(), is_json=True)

    log.report("API", "http://127.0.0.1:9094")
    log.close()

    assert "API: http://127.0.0.1:9094" == json.loads(stream.getvalue().decode())["text"]


@pytest.mark.parametrize("is_json", [False, True])
def test_an_exception_is_logged_with_its_traceback(is_json: bool) -> None:
    log = LogOutput(stream := io.BytesIO(), is_json=is_json)

    try:
        int("of the test")
    except ValueError:
        logging.getLogger("node.http.server.server").exception("a connection failed")
    log.close()

    assert "ValueError: invalid literal" in stream.getvalue().decode()
    assert (1 if is_json else 5) <= len(stream.getvalue().decode().splitlines())


def test_libraries_stay_quiet_at_debug() -> None:
    log = LogOutput(stream := io.BytesIO(), is_json=False)
    log.set_level("debug")

    logging.getLogger("libp2p.network").error("a peer left")
    logging.getLogger("zeroconf").info("registered")
    logging.getLogger("raft_over_libp2p.transport").debug("own message")
    log.close()

    [line] = stream.getvalue().decode().splitlines()
    assert line.endswith("debug    raft       own message")


def test_a_message_cannot_control_the_terminal_or_add_lines() -> None:
    log = LogOutput(stream := io.BytesIO(), is_json=False)

    Events().add("info", "member", "a\nb\x1b[2Jc")
    log.close()

    assert stream.getvalue().decode().endswith("a\\nb\\x1b[2Jc\n")


def test_warnings_are_coloured_only_on_a_terminal() -> None:
    logs = [
        LogOutput(terminal := Terminal(), is_json=False),
        LogOutput(file := io.BytesIO(), is_json=False),
    ]

    Events().add("warning", "disk", "full")
    for log in logs:
        log.close()

    assert "\x1b[33mwarning\x1b[0m  disk" in terminal.getvalue().decode()
    assert "\x1b" not in file.getvalue().decode()


@pytest.mark.slow
def test_a_reader_that_stalls_does_not_stop_the_program() -> None:
    reader, writer = os.pipe()
    with os.fdopen(reader) as stalled:
        with os.fdopen(writer, "wb", buffering=0) as stream:
            log = LogOutput(stream, is_json=False)

            for _ in range(limits.MAX_QUEUED_LOG_LINES + 2000):
                log.report("API", "x" * 100)

            assert stalled.readline() == "API        " + "x" * 100 + "\n"
            rest: list[str] = []
            reader_thread = threading.Thread(target=lambda: rest.append(stalled.read()))
            reader_thread.start()
            log.close()
        reader_thread.join()
    assert "later lines were lost, because nothing read the log" in rest[0]
