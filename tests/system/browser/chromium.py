"""Chromium without a window, controlled with the DevTools protocol over pipes."""

import base64
import json
import os
import shutil
import socket
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from tempfile import TemporaryDirectory
from typing import Any, Final

import trio

from tests.support.processes.launcher import launch

BINARY: Final = shutil.which("chromium") or shutil.which("google-chrome")
_ANSWER_S: Final = 30
_OPTIONS: Final = (
    "--headless",
    "--remote-debugging-pipe",
    "--no-sandbox",  # Chromium refuses to start as root with its sandbox.
    "--disable-dev-shm-usage",  # The shared memory of a container may be too small.
    "--disable-background-networking",
    "--no-first-run",
    "--hide-scrollbars",
    "--no-proxy-server",
)
# Chromium reads commands from file descriptor 3 and writes answers to 4.
_WITH_PIPES: Final = ("sh", "-c", 'exec "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1', "sh")
_KEYS: Final = {
    "Tab": {"key": "Tab", "windowsVirtualKeyCode": 9},
    "Space": {"key": " ", "windowsVirtualKeyCode": 32, "text": " "},
}


class Browser:
    """A connection to Chromium. It controls one page at a time."""

    def __init__(self, connection: socket.socket) -> None:
        self._stream = trio.SocketStream(trio.socket.from_stdlib_socket(connection))
        self._received = b""
        self._number = 0
        self._session: dict[str, str] = {}

    async def open_window(self, **context: str) -> None:
        target = await self.devtools("Target.createTarget", url="about:blank", **context)
        session = await self.devtools("Target.attachToTarget", flatten=True, **target)
        self._session = session
        await self.devtools("Page.enable")

    @asynccontextmanager
    async def private_window(self) -> AsyncIterator[None]:
        """Open a window that shares no storage, cache or password with earlier ones."""
        context = await self.devtools("Target.createBrowserContext")
        try:
            await self.open_window(**context)
            yield
        finally:
            self._session = {}
            await self.devtools("Target.disposeBrowserContext", **context)

    async def devtools(self, command: str, **parameters: object) -> dict[str, Any]:
        """Send a command of the DevTools protocol, and return its result."""
        self._number += 1
        message = {"id": self._number, "method": command, "params": parameters, **self._session}
        with trio.fail_after(_ANSWER_S):
            await self._stream.send_all(json.dumps(message).encode() + b"\0")
            while (answer := await self._receive()).get("id") != self._number:
                pass  # An event.
        if "error" in answer:
            raise RuntimeError(f"{command}: {answer['error']}")
        return answer["result"]

    async def open(self, url: str) -> None:
        await self.devtools("Page.navigate", url=url)

    async def evaluate(self, expression: str) -> Any:
        """Return the value of a JavaScript expression. Wait for it if it is a promise."""
        result = await self.devtools(
            "Runtime.evaluate", expression=expression, awaitPromise=True, returnByValue=True
        )
        if "exceptionDetails" in result:
            raise RuntimeError(f"{expression}: {result['exceptionDetails']}")
        return result["result"].get("value")

    async def until(self, condition: str) -> None:
        """Wait until a JavaScript expression is true."""
        await self.evaluate(
            f"""new Promise((done) => {{
                const timer = setInterval(() => {{
                    if ({condition}) {{ clearInterval(timer); done(); }}
                }}, 20);
            }})"""
        )

    async def text(self, selector: str) -> str:
        """Return the visible text of an element, with single spaces."""
        found = await self.evaluate(f"document.querySelector({selector!r}).innerText")
        return " ".join(found.split())

    async def press(self, name: str) -> None:
        """Press a key, wherever the focus is."""
        for kind in ("keyDown", "keyUp"):
            await self.devtools("Input.dispatchKeyEvent", type=kind, **_KEYS[name])

    async def resize(self, width: int, height: int) -> None:
        """Give the page this size in CSS pixels."""
        await self.devtools(
            "Emulation.setDeviceMetricsOverride",
            width=width,
            height=height,
            deviceScaleFactor=1,
            mobile=width < 600,
        )

    async def screenshot(self) -> bytes:
        """Return a PNG image of the window."""
        return base64.b64decode((await self.devtools("Page.captureScreenshot"))["data"])

    async def _receive(self) -> dict[str, Any]:
        while b"\0" not in self._received:
            data = await self._stream.receive_some()
            if not data:
                raise RuntimeError("Chromium has ended")
            self._received += data
        message, _, self._received = self._received.partition(b"\0")
        return json.loads(message)


@contextmanager
def running_chromium() -> Iterator[Browser]:
    """Start Chromium, and stop it at the end of the block."""
    ours, theirs = socket.socketpair()
    with TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        command = [*_WITH_PIPES, BINARY, *_OPTIONS, f"--user-data-dir={folder}/profile"]
        environment = os.environ | {"TMPDIR": folder, "XDG_CONFIG_HOME": folder}
        with theirs:
            process = launch(command, theirs, stdin=theirs, environment=environment)
        try:
            with ours:
                yield Browser(ours)
        finally:
            process.terminate()
            process.wait(_ANSWER_S)


@asynccontextmanager
async def chromium() -> AsyncIterator[Browser]:
    """Run a new Chromium with one window."""
    with running_chromium() as browser:
        await browser.open_window()
        yield browser
