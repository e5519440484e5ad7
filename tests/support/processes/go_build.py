"""Builds the Go programs of the tests into ``.cache/go-peers`` when their sources change.

The programs are a test peer for each release of hashicorp/raft, IPFS Cluster's daemon and command,
Kubo, and Prometheus' promtool. ``go.mod`` of the test peer is for the release that IPFS Cluster
ships, ``raft-<release>.mod`` for another release.

``python -m tests.support.processes.go_build`` builds all programs and prints their paths. After a change of a
version in a module file, ``python -m tests.support.processes.go_build update`` updates the module files and
their sums.
"""

import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import Final

from tests.support.paths import PROJECT

DEFAULT_RELEASE: Final = "1.7.3"
"""The release of hashicorp/raft that IPFS Cluster 1.1.6 ships."""

_MODULES: Final = Path(__file__).resolve().parent / "go"
_CACHE: Final = PROJECT / ".cache" / "go-peers"

_MODULE_FILES: Final = {
    "1.6.0": "raft-1.6.0.mod",
    DEFAULT_RELEASE: "go.mod",
}
_TAGS: Final = {"1.6.0": "raft_1_6"}

_CLUSTER_COMMANDS: Final = "github.com/ipfs-cluster/ipfs-cluster/cmd"
_IPFS: Final = "github.com/ipfs/kubo/cmd/ipfs"
_PROMTOOL: Final = "github.com/prometheus/prometheus/cmd/promtool"

NEWER_GO_TAG: Final = "-tags=untested_go_version"
"""IPFS Cluster and Kubo depend on cockroachdb/swiss. Without this tag, that package compiles only with
the Go releases that its authors have tested."""

_NO_DEBUG_INFO: Final = ("-gcflags=all=-dwarf=false", "-ldflags=-s -w")
"""Builds are faster without it. Stack traces keep their names and lines."""

_BUILD_TIMEOUT_S: Final = 1800
"""With empty caches, two cores build a test peer in about 100 s and the daemon in some minutes. The
rest is for slow networks and busy machines."""
_SHOWN_OUTPUT_CHARS: Final = 4000


class GoBuildError(Exception):
    """A Go program cannot be built. The message contains the end of the compiler's output."""


def go_command() -> str | None:
    """Return the path of ``go``, or None if it is not installed."""
    return shutil.which("go")


def build_go_peer(release: str = DEFAULT_RELEASE) -> Path:
    """Return the test peer's binary for a ``release`` of hashicorp/raft. See :func:`build_go_program`."""
    tags = f"-tags={_TAGS.get(release, '')}"
    return build_go_program("peer", module_file=_MODULE_FILES[release], flags=[tags])


@cache
def build_cluster_daemon() -> Path:
    """Return the binary of ``ipfs-cluster-service``. See :func:`build_go_program`."""
    return build_go_program(
        "daemon", f"{_CLUSTER_COMMANDS}/ipfs-cluster-service", flags=[NEWER_GO_TAG]
    )


@cache
def build_cluster_ctl() -> Path:
    """Return the binary of ``ipfs-cluster-ctl``. See :func:`build_go_program`."""
    return build_go_program("daemon", f"{_CLUSTER_COMMANDS}/ipfs-cluster-ctl", flags=[NEWER_GO_TAG])


def build_ipfs() -> Path:
    """Return the binary of Kubo, ``ipfs``, or the one that ``TEST_IPFS`` names. See :func:`build_go_program`."""
    if other := os.environ.get("TEST_IPFS"):
        return Path(other)
    return build_go_program("kubo", _IPFS)


def build_promtool() -> Path:
    """Return the ``promtool`` on the PATH. Without one, build it, which takes minutes."""
    if installed := shutil.which("promtool"):
        return Path(installed)
    return build_go_program("promtool", _PROMTOOL, flags=["-tags=remove_all_sd"])


def build_go_program(
    module: str | Path,
    package: str = ".",
    *,
    module_file: str = "go.mod",
    flags: Sequence[str] = (),
) -> Path:
    """Return the binary of ``package``, built in the module ``go/<module>`` or at an absolute path.

    Builds only if the sources or the Go release changed. Blocks until the build ends. Concurrent
    callers wait for one build.

    Raises:
        GoBuildError: ``go`` is not installed, or the build failed or timed out.

    """
    go = go_command()
    if go is None:
        raise GoBuildError("go is not installed (https://go.dev/dl, 1.27 or later)")
    folder = _MODULES / module
    flags = ["-buildvcs=false", "-trimpath", *_NO_DEBUG_INFO, f"-modfile={module_file}", *flags]
    name = folder.name if package == "." else package.rpartition("/")[2]
    binary = _CACHE / _content_hash(go, folder, module_file, [*flags, package]) / name
    # An existing binary is complete, so skip the lock. Another build may hold it for minutes.
    if binary.exists():
        return binary
    _CACHE.mkdir(parents=True, exist_ok=True)
    with (_CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not binary.exists():
            unfinished = binary.with_name(f"{name}.{os.getpid()}")
            _run_go(go, folder, "build", *flags, "-o", str(unfinished), package)
            unfinished.rename(binary)
    return binary


def _content_hash(go: str, folder: Path, module_file: str, flags: Sequence[str]) -> str:
    digest = hashlib.sha256(_run_go(go, folder, "env", "GOVERSION", "GOOS", "GOARCH").encode())
    digest.update("\n".join(flags).encode())
    module = folder / module_file
    for path in sorted([*folder.glob("*.go"), module, module.with_suffix(".sum")]):
        text = path.read_bytes()
        digest.update(f"{path.name} {len(text)}\n".encode())
        digest.update(text)
    return digest.hexdigest()[:16]


def _run_go(go: str, folder: Path, *arguments: str, mod: str = "readonly") -> str:
    # Without CGO, no C compiler is needed. The user's GOFLAGS could change the result.
    environment = os.environ | {"CGO_ENABLED": "0", "GOFLAGS": f"-mod={mod}", "GOWORK": "off"}
    try:
        done = subprocess.run(
            [go, *arguments],
            cwd=folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=_BUILD_TIMEOUT_S,
        )
    except subprocess.TimeoutExpired as error:
        raise GoBuildError(f"go {arguments[0]} took more than {_BUILD_TIMEOUT_S} s") from error
    if done.returncode != 0:
        output = (done.stdout + done.stderr)[-_SHOWN_OUTPUT_CHARS:]
        raise GoBuildError(f"go {arguments[0]} failed ({done.returncode}):\n{output}")
    return done.stdout


def _main(arguments: list[str]) -> None:
    if arguments == ["update"]:
        go = go_command()
        if go is None:
            raise GoBuildError("go is not installed")
        for module_file in _MODULE_FILES.values():
            _run_go(go, _MODULES / "peer", "mod", "tidy", f"-modfile={module_file}", mod="mod")
        for module in ("daemon", "kubo", "promtool"):
            _run_go(go, _MODULES / module, "mod", "tidy", mod="mod")
    elif arguments:
        sys.exit("usage: python -m tests.support.processes.go_build [update]")
    for release in _MODULE_FILES:
        sys.stdout.write(f"{release} {build_go_peer(release)}\n")
    for build in (build_cluster_daemon, build_cluster_ctl, build_ipfs, build_promtool):
        sys.stdout.write(f"{build()}\n")


if __name__ == "__main__":
    _main(sys.argv[1:])
