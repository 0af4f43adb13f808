"""Gives a cluster a disk of its own, and fills it. The disk is a tmpfs, which only this process and its children see."""

import asyncio
import contextlib
import json
import shutil
import subprocess
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

from scenarios.harness import run
from scenarios.harness.namespaces import LIBC
from scenarios.promises.mesh import Mesh

CLONE_NEWNS = 0x20000
# A tmpfs takes only the memory that its files need.
ROOMY_BYTES = 1 << 30
# A tmpfs cannot shrink below its content, which may grow meanwhile. A file takes up this much, and all that becomes free.
FILLER_BYTES = 16 << 20
REFILL_SECONDS = 0.05


def unshare_mounts() -> bool:
    """Moves this process into a mount namespace of its own, and returns whether that is allowed. Call it before any thread starts."""
    return LIBC.unshare(CLONE_NEWNS) == 0 and subprocess.run(["mount", "--make-rslave", "/"], check=False).returncode == 0


async def keep_full(filler: Path) -> None:
    """Takes all space as soon as it is free, as a runaway log does."""
    with filler.open("ab", buffering=0) as file:
        while True:
            with contextlib.suppress(OSError):
                while True:
                    file.write(bytes(1 << 16))
            await asyncio.sleep(REFILL_SECONDS)


class Disks:
    def __init__(self, mesh: Mesh, can_mount: bool) -> None:
        self.mesh = mesh
        self.can_mount = can_mount
        self.mounted: set[str] = set()

    def original(self, cluster: str) -> Path:
        return self.mesh.state / f"{cluster}-before-its-disk"

    def mount(self, cluster: str) -> None:
        """Moves the files of a stopped cluster to a disk. Its manifests stay writable, as those of an API server do."""
        folder = self.mesh.path(cluster)
        original = folder.rename(self.original(cluster))
        folder.mkdir()
        run(["mount", "-t", "tmpfs", "-o", f"size={ROOMY_BYTES}", "disk", folder])
        self.mounted.add(cluster)
        run(["cp", "--archive", f"{original}/.", folder])
        run(["mount", "--bind", original / "config", folder / "config"])

    def unmount(self) -> None:
        """Leaves a copy of each disk in its place, for whoever looks into a failure."""
        for cluster in self.mounted:
            folder = self.mesh.path(cluster)
            copy = folder.with_suffix(".copy")
            run(["cp", "--archive", folder, copy])
            run(["umount", "--lazy", folder])
            copy.rename(folder)

    @contextlib.asynccontextmanager
    async def full(self, cluster: str) -> AsyncIterator[None]:
        folder = self.mesh.path(cluster)
        run(["mount", "-o", f"remount,size={shutil.disk_usage(folder).used + FILLER_BYTES}", folder])
        filling = asyncio.create_task(keep_full(folder / "filler"))
        try:
            # The task fills the disk before it first waits.
            await asyncio.sleep(0)
            yield
        finally:
            filling.cancel()
            (folder / "filler").unlink()
            run(["mount", "-o", f"remount,size={ROOMY_BYTES}", folder])

    def broken_files(self, cluster: str) -> Iterator[str]:
        """Yields the stored files that are empty, are cut short, or were set aside as damaged."""
        folder = self.mesh.path(cluster)
        for file in folder.rglob("*"):
            # The temporary file of a write may be unfinished.
            if not file.name.startswith(".") and is_broken(file):
                yield str(file.relative_to(folder))


def is_broken(file: Path) -> bool:
    try:
        if file.suffix == ".json":
            json.loads(file.read_bytes())
        return file.suffix == ".damaged" or (file.suffix in (".yaml", ".key") and file.stat().st_size == 0)
    except FileNotFoundError:
        return False
    except ValueError:
        return True
