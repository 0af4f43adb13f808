"""The archive and the Debian package. Both install the same files below a prefix."""

import hashlib
import math
from dataclasses import dataclass
from email.utils import formatdate
from pathlib import Path

import elf
import tree
from binaries import Binaries
from checkout import ROOT, Release
from commands import ReleaseError, run
from debian import DPKG_DEB
from tree import File, Tree

# The glibc with which both must run: that of RHEL 9. Ubuntu 22.04 has 2.35.
GLIBC = "2.34"
# The Debian package of each library that the programs may link. The dynamic loader is part of libc6.
LIBRARY_PACKAGES = {
    "libc.so.6": "libc6",
    "libm.so.6": "libc6",
    "ld-linux-x86-64.so.2": "libc6",
    "ld-linux-aarch64.so.1": "libc6",
    "libgcc_s.so.1": "libgcc-s1",
}
# zsh loads a file of its completion folders at the first Tab. The script only registers its function, so that Tab would do nothing.
ZSH_FIRST_CALL = b'\n[[ $funcstack[1] != _isthmus ]] || _clap_dynamic_completer_isthmus "$@"\n'
CHANGELOG = """\
isthmus ({version}) unstable; urgency=medium

  * Built from commit {commit}.
  * CHANGELOG.md in the source lists the changes.

 -- The Isthmus authors <>  {date}
"""
CONTROL = """\
Package: isthmus
Version: {version}
Architecture: {architecture}
Maintainer: The Isthmus authors
Installed-Size: {size}
Depends: {depends}
Suggests: iproute2, nftables | iptables
Section: net
Priority: optional
Description: service mesh across clusters that share no private keys
 The command isthmus installs and operates the mesh on Kubernetes, and runs
 a mesh of several clusters on this machine. It also contains the mesh's
 components. The package starts no service; `isthmus host start` installs one.
"""


@dataclass(frozen=True)
class Manual:
    """What `isthmus` generates about itself. It is the same for all architectures."""

    # The content of each man page by its file name.
    pages: dict[str, bytes]
    # The completion script of each shell.
    completions: dict[str, bytes]


def generate_manual(binaries: Binaries, work: Path) -> Manual:
    folder = work / "man"
    folder.mkdir()
    binaries.run("man", folder)
    pages = {path.name: path.read_bytes() for path in folder.glob("*.1")}
    if "isthmus.1" not in pages:
        raise ReleaseError("`isthmus man` wrote no isthmus.1. Build the program from this checkout.")
    completions = {shell: binaries.run("completion", shell).encode() for shell in ("bash", "zsh", "fish")}
    completions["zsh"] += ZSH_FIRST_CALL
    return Manual(pages, completions)


def installed_files(binaries: Binaries, manual: Manual, documents: Tree, zsh_folder: str) -> Tree:
    files: Tree = {f"bin/{path.name}": tree.program(path) for path in binaries.paths}
    files["share/bash-completion/completions/isthmus"] = File(manual.completions["bash"])
    files[f"share/zsh/{zsh_folder}/_isthmus"] = File(manual.completions["zsh"])
    files["share/fish/vendor_completions.d/isthmus.fish"] = File(manual.completions["fish"])
    for name, page in manual.pages.items():
        files[f"share/man/man1/{name}.gz"] = File(tree.compress(page, 9))
    return files | tree.below("share/doc/isthmus", documents)


def write_archive(release: Release, binaries: Binaries, manual: Manual, documents: Tree, path: Path) -> None:
    files = installed_files(binaries, manual, documents, zsh_folder="site-functions")
    top = path.name.removesuffix(".tar.gz")
    archive = tree.to_tar(tree.with_folders(tree.below(top, files)), release.epoch)
    path.write_bytes(tree.compress(archive, release.gzip_level))


def dependencies(binaries: Binaries) -> str:
    """dpkg-shlibdeps would need the libraries of a foreign architecture to be installed, so the programs are read here."""
    packages = set()
    for path in binaries.paths:
        for library in elf.needs_of(path).libraries:
            if library not in LIBRARY_PACKAGES:
                raise ReleaseError(f"{path.name} links {library}. Add its package to LIBRARY_PACKAGES in release/packages.py.")
            packages.add(LIBRARY_PACKAGES[library])
    return ", ".join([f"libc6 (>= {binaries.glibc})", *sorted(packages - {"libc6"})])


def write_debian_package(release: Release, binaries: Binaries, manual: Manual, documents: Tree, path: Path) -> None:
    # Debian's zsh searches site-functions only below /usr/local.
    files = tree.below("usr", installed_files(binaries, manual, documents, zsh_folder="vendor-completions"))
    files["usr/share/doc/isthmus/copyright"] = File(
        b"Copyright The Isthmus authors.\n"
        b"Isthmus is under the Apache License 2.0: see /usr/share/common-licenses/Apache-2.0.\n"
        b"The licences of the software that it contains are in /usr/share/doc/isthmus/THIRD-PARTY-NOTICES.\n"
    )
    files["usr/share/isthmus/apparmor/isthmus"] = File((ROOT / "deploy/apparmor/isthmus").read_bytes())
    # For dpkg, 1.0.0~rc.1 is older than 1.0.0, but 1.0.0-rc.1 is newer.
    version = release.version.replace("-", "~")
    changelog = CHANGELOG.format(version=version, commit=release.commit, date=formatdate(release.epoch))
    files["usr/share/doc/isthmus/changelog.gz"] = File(tree.compress(changelog.encode(), 9))
    contents = {name: entry.content for name, entry in sorted(files.items()) if isinstance(entry, File)}
    control = CONTROL.format(
        version=version,
        architecture=binaries.architecture.name,
        size=sum(math.ceil(len(content) / 1024) for content in contents.values()),
        depends=dependencies(binaries),
    )
    sums = [f"{hashlib.md5(content, usedforsecurity=False).hexdigest()}  {name}\n" for name, content in contents.items()]
    files["DEBIAN/control"] = File(control.encode())
    files["DEBIAN/md5sums"] = File("".join(sums).encode())
    for name in ("postinst", "prerm", "postrm"):
        files[f"DEBIAN/{name}"] = File((ROOT / "release/debian-scripts" / name).read_bytes(), 0o755)
    root = binaries.folder / "package"
    tree.write(files, root)
    options = ["--root-owner-group", "-Zgzip", f"-z{release.gzip_level}"]
    run(DPKG_DEB.name, *options, "--build", root, path, env={"SOURCE_DATE_EPOCH": str(release.epoch)})
