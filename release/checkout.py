"""What a release takes from the checkout: its version, its commit and the time of that commit."""

import os
import re
import tomllib
from dataclasses import dataclass
from pathlib import Path

from commands import ReleaseError, run

ROOT = Path(__file__).resolve().parent.parent
CHART = ROOT / "deploy/helm/isthmus"
DESCRIPTION = "A service mesh across clusters that share no private keys."


@dataclass(frozen=True)
class Release:
    version: str
    licence: str
    commit: str
    # The time of every file in every artifact, in seconds since 1970.
    epoch: int
    # A trial packages given binaries or another profile. It is not for publishing, so it prefers speed.
    is_trial: bool

    @property
    def gzip_level(self) -> int:
        return 1 if self.is_trial else 9


def git(*arguments: str) -> str:
    return run("git", *arguments, cwd=ROOT).rstrip()


def read_release(is_trial: bool) -> Release:
    package = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]
    epoch = os.environ.get("SOURCE_DATE_EPOCH") or git("log", "-1", "--format=%ct")
    if not epoch.isdecimal():
        raise ReleaseError(f"SOURCE_DATE_EPOCH is {epoch!r}. Set it to seconds since 1970, or unset it for the commit's time.")
    return Release(package["version"], package["license"], git("rev-parse", "HEAD"), int(epoch), is_trial)


def check_clean() -> None:
    changes = git("status", "--porcelain")
    if changes:
        raise ReleaseError(
            f"a release must be what its commit says, but the checkout has changes:\n{changes}\n"
            "Commit or remove them. A trial with --binaries or --profile accepts changes."
        )


def check_chart_version(release: Release) -> None:
    chart = (CHART / "Chart.yaml").read_text()
    for key in ("version", "appVersion"):
        match = re.search(rf'^{key}: "?([^"\s]+)', chart, re.MULTILINE)
        found = match[1] if match else "missing"
        if found != release.version:
            raise ReleaseError(
                f"the version in Cargo.toml is {release.version}, but {key} in {CHART.relative_to(ROOT)}/Chart.yaml is {found}. "
                "Make them equal, and run deploy/render."
            )
