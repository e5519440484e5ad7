"""A deadline that is cheap to move, because moving that of a cancel scope takes a dozen calls."""

import math

import trio


class Watchdog:
    """One task waits for the deadline. It wakes at an earlier one, and then sleeps for the rest."""

    def __init__(self, deadline: float = math.inf) -> None:
        self._deadline = self._wakes_at = deadline
        self._sleep = trio.CancelScope()

    def move(self, deadline: float) -> None:
        """Set the deadline, on trio's clock."""
        self._deadline = deadline
        if deadline < self._wakes_at:
            self._sleep.deadline = self._wakes_at = deadline

    async def cancel_when_due(self, scope: trio.CancelScope) -> None:
        """Wait for the deadline, and cancel ``scope``."""
        while (deadline := self._deadline) > trio.current_time():
            self._wakes_at = deadline
            with trio.CancelScope(deadline=deadline) as self._sleep:
                await trio.sleep_forever()
        scope.cancel()
