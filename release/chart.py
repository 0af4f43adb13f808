"""Packages the Helm chart, with the release's image as its default."""

import os
import re
import shutil
import tarfile
from pathlib import Path

import tree
from checkout import CHART, Release
from commands import ReleaseError, Tool, run
from oci import Reference
from tree import File, Tree

HELM = Tool(os.environ.get("HELM", "helm"), installation="go install helm.sh/helm/v4/cmd/helm@v4.3.1    # or set HELM to its path")


def set_image_value(values: str, key: str, value: str) -> str:
    """Replaces text, because a YAML library would drop the comments that `helm show values` prints."""
    changed, count = re.subn(rf"^(image:\n(?:  .*\n)*?  {key}: ).*", rf"\g<1>{value}", values, flags=re.MULTILINE)
    if count != 1:
        raise ReleaseError(f"the chart's values.yaml has no image.{key}. Adapt release/chart.py to its new form.")
    return changed


def write(release: Release, image: Reference, work: Path, path: Path) -> None:
    source = shutil.copytree(CHART, work / "chart/isthmus")
    values = set_image_value((source / "values.yaml").read_text(), "repository", image.repository)
    if image.tag != release.version:
        values = set_image_value(values, "tag", f'"{image.tag}"')
    (source / "values.yaml").write_text(values)
    run(HELM.name, "package", source, "--destination", source.parent)
    # Helm writes the current time or that of the checkout into the archive, so the files are archived again in Helm's order.
    files: Tree = {}
    with tarfile.open(source.parent / path.name) as archive:
        for member in archive:
            if content := archive.extractfile(member):
                files[member.name] = File(content.read())
    path.write_bytes(tree.compress(tree.to_tar(files, release.epoch), release.gzip_level))
