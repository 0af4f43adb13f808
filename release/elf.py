"""Reads what an ELF file needs at run time. Unlike ldd it does not run the file, so it works for every architecture."""

import re
from dataclasses import dataclass
from pathlib import Path

from architectures import ARCHITECTURES, Architecture
from commands import ReleaseError, Tool, run

READELF = Tool("readelf", "binutils")
# Packed relocations are marked by a name without a number. This release of glibc is the first that reads them.
GLIBC_WITH_DT_RELR = "2.36"


@dataclass(frozen=True)
class Needs:
    # The path of the dynamic loader. Libraries have none.
    interpreter: str | None
    libraries: list[str]
    # The oldest glibc that can load the file.
    glibc: str


def version_key(version: str) -> list[int]:
    return [int(number) for number in version.split(".")]


def architecture_of(path: Path) -> Architecture:
    with path.open("rb") as file:
        header = file.read(20)
    machine = int.from_bytes(header[18:], "little")
    for architecture in ARCHITECTURES.values():
        if header.startswith(b"\x7fELF") and machine == architecture.elf_machine:
            return architecture
    raise ReleaseError(f"{path} is not a Linux program for {' or '.join(ARCHITECTURES)}. Name a folder that Cargo has built.")


def needs_of(path: Path) -> Needs:
    text = run(READELF.name, "--wide", "--program-headers", "--dynamic", "--version-info", path)
    interpreter = re.search(r"program interpreter: (.+)\]", text)
    versions = re.findall(r"Name: GLIBC_([\d.]+)\s", text)
    if "GLIBC_ABI_DT_RELR" in text:
        versions.append(GLIBC_WITH_DT_RELR)
    return Needs(
        interpreter=interpreter[1] if interpreter else None,
        libraries=re.findall(r"\(NEEDED\).*\[(.+)\]", text),
        glibc=max(versions, key=version_key, default="2.0"),
    )
