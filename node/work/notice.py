"""Carries news from a part to the parts that are built after it."""

from collections.abc import Callable


class Notice[**P]:
    """Something that happens, such as the stop of the IPFS daemon. Listeners join in their constructors.

    A lower part often learns a fact that a higher part must act on before any other task runs. If the lower
    part called the higher one, neither could be built first. So it sends a notice, and knows no listener.
    A listener returns nothing: a part that needs an answer takes the other part as an argument.
    """

    def __init__(self) -> None:
        self._listeners: list[Callable[P, None]] = []

    def listen(self, listener: Callable[P, None]) -> None:
        """Have ``listener`` called for each later :meth:`send`."""
        self._listeners.append(listener)

    def send(self, *args: P.args, **kwargs: P.kwargs) -> None:
        """Call the listeners at once, in the order in which they joined."""
        for listener in self._listeners:
            listener(*args, **kwargs)
