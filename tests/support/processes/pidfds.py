"""Makes Linux's pidfd system calls through ctypes, because conda-forge's Python lacks ``os.pidfd_open``."""

import ctypes
import os
from typing import Final

# These numbers are the same on x86 and Arm.
_PIDFD_SEND_SIGNAL: Final = 424
_PIDFD_OPEN: Final = 434


def pidfd_open(process_id: int) -> int:
    return _system_call(_PIDFD_OPEN, process_id, 0)


def pidfd_send_signal(pidfd: int, number: int) -> None:
    _system_call(_PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)


def _system_call(*arguments: int) -> int:
    result = ctypes.CDLL(None, use_errno=True).syscall(*map(ctypes.c_long, arguments))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result
