"""The exception for safety violations that Go peers cause by themselves."""


class GoFault(Exception):
    """A Go peer broke a rule, and no Python peer could have prevented that.

    Examples are a vote that was granted because of a half-written record, a term or role that changed
    concurrently with the main loop, and a commit of entries that a Go leader's message did not cover.
    The run ends at once, so that the consequences are not blamed on another peer.
    """
