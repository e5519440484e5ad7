"""A Kubo and its block files in memory. Their syncs take time on trio's clock."""

import errno

import trio
import trio.testing

from node.kubo.supervisor import ManagedKubo

SYNC_S = 1


class Files:
    """Stands for ``BlockFiles``. A sync covers what was written before it began."""

    def __init__(self, sync_s=lambda: 1):
        self.new, self.durable, self.syncs = set(), set(), []
        self.sync_s, self.fails, self.was_synced = sync_s, False, None
        self._written = trio.lowlevel.ParkingLot()

    def write(self, block):
        self.new.add(block)
        self._written.unpark_all()

    @property
    def has_new(self):
        assert self.was_synced is None, "the files are closed"
        return bool(self.new)

    async def wait_for_new(self):
        if not self.has_new:
            await self._written.park()

    async def sync(self):
        taken, self.new = self.new, set()
        self.syncs.append(trio.current_time())
        await trio.sleep(self.sync_s())
        if self.fails:
            self.fails = False  # Linux reports an error once.
            raise OSError(errno.EIO, "Input/output error")
        self.durable |= taken

    async def close(self, *, is_synced):
        assert not self._written, "a task waits for a closed descriptor"
        self.was_synced = is_synced


class Kubo:
    """Stands for Kubo's process, its API and its commands. A CID stands for its block, too."""

    def __init__(self, config):
        self.config = config
        self.root, self.files = "first", Files()
        self.files.durable.add(self.root)
        self.is_ready, self.end, self.prepared_for = False, "", None
        self.faults, self.requests, self.chroots = [], 0, []

    def write(self, root):
        self.root = root
        self.files.write(root)

    def open_block_files(self, _repository, *, has_failed):
        durable, self.files = self.files.durable, Files(lambda: SYNC_S)
        self.files.durable |= durable
        if has_failed:
            return None
        self.files.write("first")  # The first sync of a run always has work.
        return self.files

    def prepare_start(self, _config):
        self.prepared_for = self.files

    async def start(self, _program, _config):
        assert self.prepared_for is self.files, "Kubo's settings must tell who syncs in this run"
        self.is_ready = self.root in self.files.durable
        self.end = "" if self.is_ready else "it exited with code 1: error loading filesroot"
        return self

    async def read(self):
        await trio.sleep(0 if self.end else 0.1)
        return self.end

    async def stop(self):
        self.is_ready = False
        self.files.write("written while Kubo ends")

    async def connect(self, _socket):
        self.requests += 1
        fault = self.faults.pop() if self.faults else ""
        if fault == "refuses":
            raise ConnectionRefusedError
        request, response = trio.testing.MemorySendStream(), trio.testing.MemoryReceiveStream()

        async def respond():
            assert b"files/stat?arg=/ " in request.get_data_nowait()
            if fault != "hangs":
                field = "Message" if fault == "fails" else "Hash"
                response.put_data(f'HTTP/1.0\r\n\r\n{{"{field}":"{self.root}"}}'.encode())
                response.put_eof()

        request.send_all_hook = respond
        return trio.StapledStream(request, response)

    def run_command(self, command, *, environment):
        *words, root = command
        assert ["ipfs", "files", "chroot", "--confirm", "--"] == words
        assert str(self.config.repository) == environment["IPFS_PATH"]
        self.chroots.append(root)
        if root not in self.files.durable:
            return 1, "block not found"
        self.root = root
        return 0, ""

    async def run_until_power_fails(self, work):
        """Run the supervisor during ``work``, and then drop the blocks that are not synced."""
        async with ManagedKubo.open(self.config):
            await work()
            durable = set(self.files.durable)
        self.files.durable = durable
