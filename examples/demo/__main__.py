"""Three peers keep a folder while the leader is killed and a block is damaged. Run it: make run

The demo starts three peers, each with a managed Kubo, and uploads a folder. It kills the leader,
writes without it, and restarts it. It then damages a block on a disk, has the cluster heal the block,
and reads the folder back. All daemons listen on loopback, and contact only each other.

If the PATH has no recent `ipfs`, the demo downloads Kubo into the project's folder
`.cache`. If that fails, the cluster stores no content, and agrees on CIDs only.

Exit code: 0 if the pinsets are equal and the folder came back byte for byte, else 1.
"""

import argparse
import shlex
import shutil
import signal
import sys
import tempfile
from dataclasses import dataclass, field
from pathlib import Path

import trio
from cluster import DemoCluster, DemoPeer, new_cluster, shared_kubo
from files import block_file, copy_library, read_tree
from processes import RAFT_NODE, DemoFailed, run_command
from rich.console import Console

from node.errors import NodeError
from pinstate.cid import cid_text, raw_sha256_cid

WAIT_S = 90
"""The limit of each wait. A busy machine needs much longer than an idle one."""
END_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
"""Ctrl-C, a request to stop, and a closed terminal."""
LEFT_OUT = """
[yellow]Left out:[/] the upload, the healing and the download, because they need Kubo. Install it
(https://docs.ipfs.tech/install/command-line/) and run the demo again."""


def main() -> int:
    """Run the demo and return the exit code."""
    parser = argparse.ArgumentParser("python examples/demo", description=(__doc__ or "").strip())
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument(
        "--keep", action="store_true", help="leave the peers running and show how to use them"
    )
    parser.add_argument(
        "--files", type=int, default=200, help="the number of files in the folder (default: 200)"
    )
    arguments = parser.parse_args()
    if arguments.files < 1:
        parser.error("--files must be at least 1")
    try:
        ipfs = _kubo_if_possible()
    except KeyboardInterrupt:
        print("error: interrupted", file=sys.stderr)
        return 1

    folder = Path(tempfile.mkdtemp(prefix="raft-node-demo-"))
    demo = Demo(folder, ipfs, arguments.keep, arguments.files)
    problem = ""
    try:
        trio.run(demo.run)
    except* DemoFailed as failures:
        first: BaseException = failures
        while isinstance(first, BaseExceptionGroup):
            first = first.exceptions[0]
        problem = f"{first}\nThe peers' folders and logs are in {folder}"
    except* OSError:
        if not demo.is_interrupted:  # Else the terminal was closed.
            raise
    if demo.is_interrupted:
        problem = "interrupted; the three peers were stopped"
    if demo.is_interrupted or not (problem or demo.keep):
        shutil.rmtree(folder)
    if problem:
        print(f"error: {problem}", file=sys.stderr)
    return 1 if problem else 0


def _kubo_if_possible() -> Path | None:
    try:
        return shared_kubo()
    except (NodeError, OSError) as error:
        print(f"{error}\nThe demo goes on without content.")
        return None


@dataclass(slots=True)
class Demo:
    """The steps of the demonstration."""

    folder: Path
    ipfs: Path | None
    """The program ``ipfs``, if it is installed."""
    keep: bool
    file_count: int
    is_interrupted: bool = False
    steps: int = 0
    console: Console = field(default_factory=lambda: Console(highlight=False, soft_wrap=True))

    async def run(self) -> None:
        """Run all steps, or until a signal ends the demo."""
        async with trio.open_nursery() as nursery:
            await nursery.start(self._watch_signals, nursery.cancel_scope)
            started = trio.current_time()
            async with new_cluster(self.folder, ipfs=self.ipfs) as cluster:
                await self._run_steps(cluster)
            self.console.print(f"\n[bold green]done[/] in {trio.current_time() - started:.1f} s")
            if not self.ipfs:
                self.console.print(LEFT_OUT)
            nursery.cancel_scope.cancel()

    async def _watch_signals(
        self, scope: trio.CancelScope, *, task_status: trio.TaskStatus[None]
    ) -> None:
        with trio.open_signal_receiver(*END_SIGNALS) as signals:
            task_status.started()
            async for _ in signals:
                self.is_interrupted = True
                scope.cancel()

    async def _run_steps(self, cluster: DemoCluster) -> None:
        self._title("Start three peers" + (", each with its own Kubo" if self.ipfs else ""))
        leader, term = await self._start(cluster)
        survivor = next(peer for peer in cluster.peers if peer is not leader)
        self._title("Upload a folder" if self.ipfs else "Pin a CID")
        root = await (self._upload(leader) if self.ipfs else self._write(leader, "first.txt"))
        self._title("Kill the leader, and write without it")
        await self._kill(cluster, leader, term)
        note = await self._write(survivor, "note.txt")
        self._title(f"Restart {leader.name}, and compare the pinsets")
        await leader.daemon.start()
        await self._compare_pinsets(cluster, pins=len({root, note}))
        if self.ipfs:
            await cluster.wait_stored(survivor, note, within_s=WAIT_S)
            self._line(f"{leader.name} has fetched note.txt, which it had missed")
            self._title(f"Damage a block on the disk of {survivor.name}, and heal it")
            await self._damage_and_heal(survivor, root)
            self._title(f"Read the folder back from {survivor.name}")
            await self._read_back(survivor, root)
        if self.keep:
            self._title("The three peers keep running")
            self._show_usage(cluster)

    async def _start(self, cluster: DemoCluster) -> tuple[DemoPeer, int]:
        with self.console.status("   waiting for a leader"):
            await cluster.start(within_s=WAIT_S)
        for peer in cluster.peers:
            self._line(f"[cyan]{peer.name}[/]  {peer.url}  pid {peer.daemon.pid}")
        leader, term = await cluster.leader(within_s=WAIT_S)
        self._line(f"[cyan]{leader.name}[/] is the leader of term {term}")
        return leader, term

    async def _upload(self, peer: DemoPeer) -> str:
        """Upload a new folder through ``peer``, and return its CID when all peers store it."""
        copy_library(self.folder / "library", self.file_count)
        files = read_tree(self.folder / "library")
        size_mb = sum(map(len, files.values())) / 1e6
        self._line(f"library has {len(files)} files of Python's standard library, {size_mb:.1f} MB")
        root = (await self._show(peer, "add -rQ --cid-version 1 --wait library")).strip()
        await self._show(peer, "pin status")
        return root

    async def _write(self, peer: DemoPeer, name: str) -> str:
        """Add a small file through ``peer``, or without Kubo only pin its CID. Return the CID."""
        content = f"This is {name}.\n".encode()
        cid = cid_text(raw_sha256_cid(content))
        (self.folder / name).write_bytes(content)
        await self._show(peer, f"add --cid-version 1 {name}" if self.ipfs else f"pin add {cid}")
        return cid

    async def _kill(self, cluster: DemoCluster, leader: DemoPeer, term: int) -> None:
        started_s = trio.current_time()
        await leader.daemon.kill()
        self._line(
            f"[red]killed[/] {leader.name}{', and its Kubo ends with it' if self.ipfs else ''}"
        )
        successor, term = await cluster.leader(within_s=WAIT_S, after_term=term)
        took_s = trio.current_time() - started_s
        self._line(f"[cyan]{successor.name}[/] is the leader of term {term} after {took_s:.1f} s")

    async def _compare_pinsets(self, cluster: DemoCluster, *, pins: int) -> None:
        digests = set()
        for peer in cluster.peers:
            status = await cluster.wait_until(
                peer,
                lambda status: status["pins"] == pins and status["digest"],
                f"did not get {pins} pins",
                within_s=WAIT_S,
            )
            digests.add(status["digest"])
            self._line(
                f"[cyan]{peer.name}[/]  {status['role']:8}  {pins} pins  "
                f"digest {status['digest'][:16]}..."
            )
        if len(digests) > 1:
            raise DemoFailed("the pinsets differ")
        self._line("[green]the pinsets are equal[/]")

    async def _damage_and_heal(self, peer: DemoPeer, root: str) -> None:
        name, good = max(read_tree(self.folder / "library").items(), key=lambda file: len(file[1]))
        block = block_file(peer.folder / "kubo/repo", good)
        with block.open("r+b") as file:
            file.write(b"bit rot")
        self._line(f"[red]overwrote[/] the first bytes of library/{name} in")
        self._line(str(block.relative_to(self.folder)))
        self._line("each peer checks its copies once in 30 days, or now with this command:")
        await self._show(peer, f"pin verify {root}")
        if not block.exists() or block.read_bytes() != good:
            raise DemoFailed(f"{block} was not healed")
        self._line("[green]the block on the disk has the right bytes again[/]")

    async def _read_back(self, peer: DemoPeer, root: str) -> None:
        await self._show(peer, f"get -o copy {root}")
        original = read_tree(self.folder / "library")
        if read_tree(self.folder / "copy") != original:
            raise DemoFailed("the folder that was read back differs from the original")
        self._line(f"[green]all {len(original)} files are equal to the originals, byte for byte[/]")

    async def _show(self, peer: DemoPeer, command: str) -> str:
        """Run a command of ``raft-node`` against ``peer``, and show it with its output."""
        self._line(f"[bold]$ raft-node -c {peer.name} {command}[/]")
        words = [*RAFT_NODE, "-c", peer.name, *shlex.split(command)]
        with trio.move_on_after(WAIT_S):
            output = await run_command(words, folder=self.folder)
            for line in output.splitlines():
                self.console.print(f"   {line}", markup=False)
            return output
        raise DemoFailed(
            f"the command did not end within {WAIT_S} s\n{peer.daemon.last_log_lines()}"
        )

    def _show_usage(self, cluster: DemoCluster) -> None:
        first = cluster.peers[0]
        pids = [str(peer.daemon.pid) for peer in cluster.peers]
        self._line(f"raft-node -c {first.folder} status")
        self._line(f"raft-node -c {first.folder} pin {'status' if self.ipfs else 'ls'}")
        self._line(f"curl {first.url}/id")
        self._line(f"to stop them:  kill {' '.join(pids)}")
        self._line(f"to clean up:   rm -r {self.folder}")
        for peer in cluster.peers:
            peer.daemon.process = None

    def _title(self, text: str) -> None:
        self.steps += 1
        self.console.print(f"\n[bold]{self.steps}  {text}[/]")

    def _line(self, text: str) -> None:
        self.console.print(f"   {text}")


if __name__ == "__main__":
    sys.exit(main())
