"""A deprecated way to silence py-libp2p."""

import logging

from raft_over_libp2p.deprecation import warn_deprecated


def keep_libp2p_off_stderr() -> None:
    """Keep py-libp2p's log off stderr in a program that has not configured logging."""
    warn_deprecated("keep_libp2p_off_stderr", "a logging.NullHandler on the logger 'libp2p'")
    logger = logging.getLogger("libp2p")
    if not any(isinstance(handler, logging.NullHandler) for handler in logger.handlers):
        logger.addHandler(logging.NullHandler())
