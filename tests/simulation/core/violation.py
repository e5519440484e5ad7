"""The exception that checkers raise."""

from typing import NoReturn


class Violation(AssertionError):
    """A checker found a broken rule. ``checker`` names the rule."""

    def __init__(self, checker: str, message: str) -> None:
        self.checker = checker
        self.message = message
        super().__init__(f"{checker}: {message}")

    def __reduce__(self) -> tuple[type[Violation], tuple[str, str]]:
        """Support pickling, so that worker processes can return violations."""
        return type(self), (self.checker, self.message)


def violated(checker: str, message: str) -> NoReturn:
    """Raise :class:`Violation`. A separate function keeps hot paths short."""
    raise Violation(checker, message)
