"""A set of files in memory, written as an archive or into a folder. The same files always give the same bytes."""

import gzip
import io
import stat
import tarfile
import time
import zipfile
from dataclasses import dataclass
from pathlib import Path, PurePosixPath


@dataclass(frozen=True)
class File:
    content: bytes
    mode: int = 0o644


@dataclass(frozen=True)
class Link:
    target: str


@dataclass(frozen=True)
class Folder:
    mode: int = 0o755


# The keys are relative paths. The folders above an entry need not be listed.
Tree = dict[str, File | Link | Folder]


def program(path: Path) -> File:
    return File(path.read_bytes(), 0o755)


def below(folder: str, tree: Tree) -> Tree:
    return {f"{folder}/{path}": entry for path, entry in tree.items()}


def with_folders(tree: Tree) -> Tree:
    """Adds the missing folders, and sorts every folder before its content."""
    folders: Tree = {str(parent): Folder() for path in tree for parent in PurePosixPath(path).parents[:-1]}
    complete = folders | tree
    return {path: complete[path] for path in sorted(complete, key=PurePosixPath)}


def to_tar(tree: Tree, epoch: int) -> bytes:
    """Every entry belongs to root and has the time `epoch`."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for path, entry in tree.items():
            header = tarfile.TarInfo(path)
            header.mtime = epoch
            content = None
            match entry:
                case File():
                    header.mode = entry.mode
                    header.size = len(entry.content)
                    content = io.BytesIO(entry.content)
                case Link():
                    header.type = tarfile.SYMTYPE
                    header.mode = 0o777
                    header.linkname = entry.target
                case Folder():
                    header.type = tarfile.DIRTYPE
                    header.mode = entry.mode
            archive.addfile(header, content)
    return buffer.getvalue()


def to_zip(tree: Tree, epoch: int) -> bytes:
    """Takes only the files, because Windows needs no entries for folders and has no links."""
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as archive:
        for path, entry in tree.items():
            if isinstance(entry, File):
                # The format knows no time before 1980.
                header = zipfile.ZipInfo(path, max(time.gmtime(epoch)[:6], (1980, 1, 1, 0, 0, 0)))
                header.external_attr = (stat.S_IFREG | entry.mode) << 16
                archive.writestr(header, entry.content, zipfile.ZIP_DEFLATED)
    return buffer.getvalue()


def compress(content: bytes, level: int) -> bytes:
    return gzip.compress(content, level, mtime=0)


def write(tree: Tree, root: Path) -> None:
    """Modes are set explicitly, so that the umask has no effect."""
    root.mkdir()
    root.chmod(0o755)
    for path, entry in with_folders(tree).items():
        destination = root / path
        match entry:
            case File():
                destination.write_bytes(entry.content)
                destination.chmod(entry.mode)
            case Link():
                destination.symlink_to(entry.target)
            case Folder():
                destination.mkdir()
                destination.chmod(entry.mode)
