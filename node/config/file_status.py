"""Tests of a path that raise ``OSError`` if the answer is unknown.

Since Python 3.14, the methods of ``Path`` with these names return False after any error, such as EACCES or
EIO. A caller would then replace a file that exists, or overlook a record of membership.
"""

import errno
import stat
from pathlib import Path
from typing import Final

_ABSENT: Final = frozenset({errno.ENOENT, errno.ENOTDIR, errno.ELOOP})


def exists(path: Path) -> bool:
    return _mode(path) is not None


def is_dir(path: Path) -> bool:
    return stat.S_ISDIR(_mode(path) or 0)


def is_file(path: Path) -> bool:
    return stat.S_ISREG(_mode(path) or 0)


def is_symlink(path: Path) -> bool:
    return stat.S_ISLNK(_mode(path, follows_links=False) or 0)


def _mode(path: Path, *, follows_links: bool = True) -> int | None:
    """Return the mode of ``path``, or None if no such file exists."""
    try:
        return (path.stat() if follows_links else path.lstat()).st_mode
    except OSError as error:
        if error.errno not in _ABSENT:
            raise
    except ValueError:  # No file has a name with a null byte.
        pass
    return None
