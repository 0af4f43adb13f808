"""Collects the licence texts of the code of others that the programs contain."""

import re
from collections import defaultdict
from pathlib import Path

from checkout import ROOT
from commands import ReleaseError
from crates import Crate
from tree import File, Tree

LICENCE_FILE = re.compile(r"(licen[cs]e|unlicense|copying|copyright|notice)", re.IGNORECASE)
RULE = "=" * 100
INTRODUCTION = """\
Isthmus is under the Apache License 2.0, which is in the file LICENSE. Its programs contain the software below.
They also contain the Rust standard library, copyright The Rust Project Contributors, under MIT OR Apache-2.0."""


def licence_files(crate: Crate) -> list[Path]:
    # A crate named -sys or -src may bring a C library with licences of its own.
    candidates = crate.folder.rglob("*") if crate.name.endswith(("-sys", "-src")) else crate.folder.iterdir()
    found = []
    for path in candidates:
        if LICENCE_FILE.match(path.name):
            found += list(path.iterdir()) if path.is_dir() else [path]
    return sorted(path for path in found if path.is_file())


def texts_of(crate: Crate) -> list[str]:
    texts = [path.read_text(encoding="utf-8", errors="replace").strip() for path in licence_files(crate)]
    if texts:
        return texts
    authors = ", ".join(crate.authors) or f"the authors of {crate.name}"
    return [
        f"Copyright {authors}.\nThe crate declares {crate.licence} and has no licence file. The standard text of that licence applies."
    ]


def dashboard_notices() -> str:
    """The bundler puts the licences of the dashboard's libraries into the first comment of its script."""
    script = ROOT / "libs/dashboard/assets/app.js"
    banner = re.match(r"/\*!(.*?)\*/", script.read_text(encoding="utf-8"), re.DOTALL)
    if not banner:
        raise ReleaseError(f"{script} does not begin with the licences of its libraries. Run `npm run build` in libs/dashboard/ui.")
    return banner[1].strip()


def documents(crates: list[Crate]) -> Tree:
    """The files LICENSE and THIRD-PARTY-NOTICES. A text that several crates share is printed once."""
    users = defaultdict(list)
    for crate in crates:
        for text in dict.fromkeys(texts_of(crate)):
            users[text].append(f"{crate.name} {crate.version} ({crate.licence})")
    sections = [INTRODUCTION, dashboard_notices()]
    sections += ["\n".join(names) + "\n\n" + text for text, names in users.items()]
    return {
        "LICENSE": File((ROOT / "LICENSE").read_bytes()),
        "THIRD-PARTY-NOTICES": File((f"\n\n{RULE}\n".join(sections) + "\n").encode()),
    }
