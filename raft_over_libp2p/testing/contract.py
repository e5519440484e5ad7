"""The error of the contract checks, and the comparison that they share."""


class ContractBroken(AssertionError):
    """An implementation does not fulfil the contract of its interface."""


def check_equal(what: str, expected: object, found: object) -> None:
    """Raise ContractBroken, whose message starts with ``what``, unless both values are equal."""
    if expected != found:
        raise ContractBroken(f"{what}: expected {expected!r}, found {found!r}")
