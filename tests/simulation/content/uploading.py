"""Sends uploads to a simulated member, and watches the commands that its Kubo gets."""

from collections import Counter
from collections.abc import Sequence
from urllib.parse import urlencode

import trio

from tests.simulation.content.asgi import Reply
from tests.simulation.content.machine import Machine
from tests.simulation.content.stage import File
from tests.support.kubo.blocks import ADD_OPTIONS, multipart

ADD = f"POST /add?{urlencode(ADD_OPTIONS)}"
EVERYWHERE = "replication=-1"
_END = b"--boundary--\r\n"


def files_of(count: int) -> list[File]:
    return [File(str(number)) for number in range(count)]


def body_of(*files: File) -> bytes:
    parts = (multipart(b"".join(file.leaves.values())).removesuffix(_END) for file in files)
    return b"".join(parts) + _END


async def upload_each(
    taker: Machine, files: Sequence[File], options: str = EVERYWHERE
) -> list[Reply]:
    replies = {}

    async def upload(file: File) -> None:
        replies[file] = await taker.request(f"{ADD}&{options}", body_of(file))

    async with trio.open_nursery() as nursery:
        for file in files:
            nursery.start_soon(upload, file)
    return [replies[file] for file in files]


def before_commands(machine: Machine, act) -> None:
    """Call ``act`` with the name and the request of each command that the Kubo of ``machine`` begins."""
    run = machine.kubo.run

    def act_and_run(command, request):
        act(command, request)
        return run(command, request)

    machine.kubo.run = act_and_run


def count_commands(machine: Machine) -> Counter[str]:
    counts = Counter[str]()
    before_commands(machine, lambda command, _: counts.update([command]))
    return counts
