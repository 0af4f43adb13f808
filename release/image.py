"""The only definition of the image of all components, of the sidecar, and of the init container that captures traffic.

The image contains the two programs, the three tools for traffic capture, their libraries and the public root certificates.
It has no shell.
"""

from pathlib import Path
from typing import Any

import debian
import elf
import tree
from binaries import Binaries
from checkout import DESCRIPTION, Release
from commands import ReleaseError
from tree import File, Folder, Link, Tree

# The path in the image, and the path in Debian. nft installs the rules, or legacy iptables if the kernel has no nf_tables.
# ip sets the routes for transparent proxying.
CAPTURE_TOOLS = {
    "usr/sbin/nft": "usr/sbin/nft",
    "usr/sbin/xtables-legacy-multi": "usr/sbin/xtables-legacy-multi",
    "usr/sbin/ip": "bin/ip",
}
IPTABLES_COMMANDS = ("iptables-restore", "iptables-save", "ip6tables-restore", "ip6tables-save")
SKELETON: Tree = {
    # The sidecar runs as 1337, whose connections are not captured.
    "etc/passwd": File(b"root:x:0:0:root:/:/nonexistent\nisthmus:x:1337:1337:isthmus:/:/nonexistent\n"),
    "etc/group": File(b"root:x:0:\nisthmus:x:1337:\n"),
    "run": Folder(),
    "tmp": Folder(0o1777),
}


def configuration(release: Release) -> dict[str, Any]:
    labels = {
        "title": "isthmus",
        "description": DESCRIPTION,
        "licenses": release.licence,
        "version": release.version,
        "revision": release.commit,
    }
    return {
        "Entrypoint": ["/usr/local/bin/isthmus"],
        # Numeric, so that the kubelet can verify that it is not root. Only the capture container runs as another user.
        "User": "1337:1337",
        "Env": [
            "PATH=/usr/local/bin:/usr/sbin",
            # The lock file of iptables, on a path that is writable even with a read-only root.
            "XTABLES_LOCKFILE=/dev/shm/xtables.lock",
        ],
        "Labels": {f"org.opencontainers.image.{name}": value for name, value in labels.items()},
    }


def program_layer(binaries: Binaries, documents: Tree) -> Tree:
    programs: Tree = {f"usr/local/bin/{path.name}": tree.program(path) for path in binaries.paths}
    return programs | tree.below("usr/share/doc/isthmus", documents)


class BaseLayer:
    """The files that the image takes from Debian, and the packages that they come from."""

    def __init__(self, root: debian.Root, binaries: Binaries) -> None:
        self.root = root
        self.triplet = binaries.architecture.triplet
        self.files = dict(SKELETON)
        self.packages: set[debian.Package] = set()
        for destination, source in CAPTURE_TOOLS.items():
            self.add_program(source, destination)
        for command in IPTABLES_COMMANDS:
            self.files[f"usr/sbin/{command}"] = Link("xtables-legacy-multi")
        # iptables loads a plugin for each match and target.
        for plugin in root.glob(f"usr/lib/{self.triplet}/xtables/*.so"):
            self.add_program(plugin, plugin)
        for path in binaries.paths:
            self.add_libraries_of(path)
        self.add_root_certificates()
        self.add_package_records()

    def take(self, source: str) -> Path:
        """Returns where a file of Debian lies on this machine, and notes its package."""
        if not self.root.has(source):
            raise ReleaseError(f"Debian's packages have no /{source}. Correct the path, or PACKAGES in release/debian.py.")
        resolved = self.root.resolve(source)
        self.packages.add(self.root.owners[resolved])
        return self.root.files / resolved

    def add_program(self, source: str, destination: str) -> None:
        if destination not in self.files:
            path = self.take(source)
            self.files[destination] = tree.program(path)
            self.add_libraries_of(path)

    def add_libraries_of(self, path: Path) -> None:
        needs = elf.needs_of(path)
        sources = [needs.interpreter.lstrip("/")] if needs.interpreter else []
        for library in needs.libraries:
            # The image has no ld.so.cache, so its loader searches only these folders.
            in_lib = f"lib/{self.triplet}/{library}"
            sources.append(in_lib if self.root.has(in_lib) else f"usr/{in_lib}")
        for source in sources:
            self.add_program(source, source)

    def add_root_certificates(self) -> None:
        """Joins the certificates as the package's installation script would."""
        sources = self.root.glob("usr/share/ca-certificates/mozilla/*.crt")
        if not sources:
            raise ReleaseError("Debian's ca-certificates has no certificates where release/image.py expects them.")
        bundle = b"".join(self.take(source).read_bytes().rstrip() + b"\n" for source in sources)
        self.files["etc/ssl/certs/ca-certificates.crt"] = File(bundle)

    def add_package_records(self) -> None:
        """Adds each package's licence, and the records from which vulnerability scanners learn its version."""
        self.files["etc/os-release"] = File(self.take("usr/lib/os-release").read_bytes())
        for licence in self.root.glob("usr/share/common-licenses/*"):
            self.files[licence] = File(self.take(licence).read_bytes())
        for package in self.packages:
            name = package.field("Package")
            self.files[f"var/lib/dpkg/status.d/{name}"] = File(package.control.encode())
            # Some packages share the folder of another package by a link.
            folder = self.root.files / self.root.resolve(f"usr/share/doc/{name}")
            self.files[f"usr/share/doc/{name}/copyright"] = File((folder / "copyright").read_bytes())
