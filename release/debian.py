"""Fetches the Debian packages from which the image takes its tools and libraries. None of their files is run."""

import json
import os
import shutil
import tempfile
import time
from dataclasses import dataclass
from email.parser import HeaderParser
from pathlib import Path

from architectures import Architecture
from checkout import ROOT, Release
from commands import ReleaseError, Tool, run

SUITE = "bookworm"
DISTRIBUTION = "debian-12"
# The C library of that suite. Programs that need a newer one do not start in the image.
GLIBC = "2.36"
PACKAGES = ("base-files", "ca-certificates", "iproute2", "iptables", "libgcc-s1", "nftables")
DPKG_DEB = Tool("dpkg-deb", "dpkg")
TOOLS = [
    Tool("mmdebstrap", "mmdebstrap"),
    Tool("/usr/share/keyrings/debian-archive-keyring.gpg", "debian-archive-keyring"),
    DPKG_DEB,
]
# A trial reuses packages for a day. A release always fetches them, to have the latest security updates.
TRIAL_CACHE_SECONDS = 24 * 3600
# Linux gives up at the same number.
MAX_LINKS = 40


@dataclass(frozen=True)
class Package:
    # The package's paragraph as dpkg stores it.
    control: str

    def field(self, name: str) -> str:
        return str(HeaderParser().parsestr(self.control).get(name, ""))


class Root:
    """Extracted packages. Paths are relative to the root of the system that the packages would form."""

    def __init__(self, folder: Path) -> None:
        self.files = folder / "files"
        index = json.loads((folder / "packages.json").read_text())
        self.owners = {path: Package(package["control"]) for package in index for path in package["paths"]}

    def resolve(self, path: str) -> str:
        """Follows links. An absolute link must stay inside this root, and not lead to a file of this machine."""
        for _ in range(MAX_LINKS):
            if not (self.files / path).is_symlink():
                return path
            path = os.path.normpath(Path("/", path).parent / (self.files / path).readlink()).lstrip("/")
        raise ReleaseError(f"/{path} in Debian's packages is a loop of links.")

    def has(self, path: str) -> bool:
        return (self.files / self.resolve(path)).is_file()

    def glob(self, pattern: str) -> list[str]:
        return sorted(str(path.relative_to(self.files)) for path in self.files.glob(pattern))


def extract(architecture: Architecture, folder: Path) -> None:
    files = folder / "files"
    # The variant `extract` runs no script of any package. So it needs neither root nor an emulator, and the checks for both can go.
    options = ["--variant=extract", "--mode=chrootless", "--skip=check/qemu,check/chrootless,essential/unlink,cleanup/apt/cache"]
    run("mmdebstrap", *options, f"--architectures={architecture.name}", f"--include={','.join(PACKAGES)}", SUITE, files)
    index = []
    for archive in sorted(files.glob("var/cache/apt/archives/*.deb")):
        # A line is "MODE OWNER SIZE DATE TIME ./PATH", and for a link also "-> TARGET".
        lines = run(DPKG_DEB.name, "--contents", archive).splitlines()
        paths = [line.split(" ./", 1)[1].split(" -> ")[0] for line in lines]
        index.append({"control": run(DPKG_DEB.name, "--field", archive), "paths": paths})
        archive.unlink()
    (folder / "packages.json").write_text(json.dumps(index))


def fetch(architecture: Architecture, release: Release) -> Root:
    cache = ROOT / "target/debian" / f"{SUITE}-{architecture.name}"
    index = cache / "packages.json"
    # A change of this file may have changed the list of packages.
    oldest = max(time.time() - TRIAL_CACHE_SECONDS, Path(__file__).stat().st_mtime)
    if release.is_trial and index.exists() and index.stat().st_mtime > oldest:
        return Root(cache)
    cache.parent.mkdir(parents=True, exist_ok=True)
    # An interrupted download must not look like a complete one.
    with tempfile.TemporaryDirectory(dir=cache.parent) as temporary:
        fresh = Path(temporary, "root")
        fresh.mkdir()
        extract(architecture, fresh)
        if cache.exists():
            shutil.rmtree(cache)
        fresh.rename(cache)
    return Root(cache)
