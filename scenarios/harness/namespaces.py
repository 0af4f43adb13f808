"""Creates sockets in the network namespace of a cluster. A socket stays in the namespace in which it was created."""

import contextlib
import ctypes
import os
from collections.abc import Iterator
from pathlib import Path

CLONE_NEWNET = 0x40000000
LIBC = ctypes.CDLL(None, use_errno=True)


@contextlib.contextmanager
def entered(name: str) -> Iterator[None]:
    """Moves this thread into the namespace with this name, or with this absolute path.

    Nothing may be awaited meanwhile, because other tasks would run there too."""
    with Path("/proc/thread-self/ns/net").open() as own, Path("/run/netns", name).open() as other:
        enter(other.fileno())
        try:
            yield
        finally:
            enter(own.fileno())


def enter(descriptor: int) -> None:
    # `os.setns` needs Python 3.12, and the virtual machines of the kernel suites have Debian's 3.11.
    if LIBC.setns(descriptor, CLONE_NEWNET):
        error = ctypes.get_errno()
        raise OSError(error, os.strerror(error))
