"""A model of Kubo that records its commands, and delays or fails those that a test names."""

from collections.abc import Callable, Mapping
from contextlib import aclosing
from functools import partial

import trio

from node.errors import IPFSError
from tests.support.kubo.model import Answers, KuboModel, Request


async def canned(*answers: object) -> Answers:
    for answer in answers:
        yield answer


class Command(str):
    """The name of a command that has arrived, such as ``pin/add``."""

    __slots__ = ("request",)
    request: Request


class ScriptedKubo(KuboModel):
    def __init__(
        self, number: int = 0, blocks: Mapping[bytes, bytes] | None = None, step_s: float = 0
    ) -> None:
        super().__init__(number, lambda: self.step_s)
        self.step_s = step_s
        self.commands: list[Command] = []
        self._scripts: dict[str, Callable[[Request], Answers]] = {}
        self.add_blocks(blocks or {})

    def requests(self, command: str) -> list[Request]:
        return [each.request for each in self.commands if each == command]

    def script(
        self,
        command: str,
        instead: Callable[[Request], Answers] | None = None,
        *,
        delay_s: float = 0,
        error: str = "",
        only: Callable[[Request], object] = bool,
        outlives_client: bool = False,
    ) -> None:
        """Replace the script of ``command``. Without further arguments, the command is normal again.

        Each request that ``only`` accepts waits for ``delay_s``. Then it fails with ``error``, or gets
        the answers of ``instead`` or of the model. ``instead`` may call :meth:`answer`.
        With ``outlives_client``, the command runs to its end even if its client leaves.
        """
        usual = partial(self.answer, command)

        async def play(request: Request) -> Answers:
            if delay_s:
                await trio.sleep(delay_s)
            if error:
                raise IPFSError(error)
            async with aclosing((instead or usual)(request)) as answers:
                async for answer in answers:
                    yield answer

        async def play_to_the_end(request: Request) -> Answers:
            with trio.CancelScope(shield=True):
                answers = [answer async for answer in play(request)]
            for answer in answers:
                yield answer

        scripted = play_to_the_end if outlives_client else play
        self._scripts[command] = lambda request: (scripted if only(request) else usual)(request)

    def answer(self, command: str, request: Request) -> Answers:
        """Run ``command`` without its script."""
        return super().run(command, request)

    def run(self, command: str, request: Request) -> Answers:
        self.commands.append(arrived := Command(command))
        arrived.request = request
        script = self._scripts.get(command)
        return script(request) if script else self.answer(command, request)
