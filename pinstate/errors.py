"""Errors for bytes that are not a valid pin, operation or pinset."""


class MalformedPin(ValueError):
    """Bytes or JSON that are not a pin."""


class MalformedOperation(ValueError):
    """A log entry that is not an operation on the pinset."""


class MalformedSnapshot(ValueError):
    """Bytes that are not the snapshot of a pinset."""


class UnstorablePin(ValueError):
    """A pin that fits a log entry but not the state, such as one whose name is not UTF-8.

    A Go peer that applies such an entry marks its state as inconsistent. A pin that a Go peer could
    store but not list has this error, too.
    """
