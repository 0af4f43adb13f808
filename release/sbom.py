"""Writes the software bill of materials in CycloneDX 1.5: linked crates, bundled npm packages and the image's Debian packages.

A scanner that reads the lock files would also list what only tests and builds use. This list comes from the same data as
the licence notices and the image.
"""

import base64
import json
import tomllib
import uuid
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import quote

import debian
from checkout import DESCRIPTION, ROOT, Release
from crates import Crate

Component = dict[str, Any]


def library(namespace: str, name: str, version: str, qualifiers: str = "") -> Component:
    purl = f"pkg:{namespace}/{quote(name)}@{quote(version)}{qualifiers}"
    return {"type": "library", "bom-ref": purl, "name": name, "version": version, "purl": purl}


def crate_components(crates: set[Crate]) -> list[Component]:
    locked = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    checksums = {(package["name"], package["version"]): package.get("checksum") for package in locked}
    components = []
    for crate in crates:
        component = library("cargo", crate.name, crate.version)
        component["licenses"] = [{"expression": crate.licence}]
        component["hashes"] = [{"alg": "SHA-256", "content": checksums[crate.name, crate.version]}]
        components.append(component)
    return components


def npm_components() -> list[Component]:
    locked = json.loads((ROOT / "libs/dashboard/ui/package-lock.json").read_text())["packages"]
    components = []
    for path, package in locked.items():
        # The empty path is the dashboard itself.
        if not path or package.get("dev"):
            continue
        component = library("npm", path.rpartition("node_modules/")[2], package["version"])
        if "license" in package:
            component["licenses"] = [{"expression": package["license"]}]
        if package.get("integrity", "").startswith("sha512-"):
            checksum = base64.b64decode(package["integrity"].removeprefix("sha512-"))
            component["hashes"] = [{"alg": "SHA-512", "content": checksum.hex()}]
        components.append(component)
    return components


def debian_component(package: debian.Package) -> Component:
    qualifiers = f"?arch={package.field('Architecture')}&distro={debian.DISTRIBUTION}"
    # Debian's security advisories name the source package. The field is "NAME" or "NAME (VERSION)".
    if source := package.field("Source"):
        qualifiers += "&upstream=" + quote(source.replace(" (", "@").removesuffix(")"))
    return library("deb/debian", package.field("Package"), package.field("Version"), qualifiers)


def write(release: Release, crates: set[Crate], packages: set[debian.Package], path: Path) -> None:
    components = crate_components(crates) + npm_components() + [debian_component(package) for package in packages]
    components.sort(key=lambda component: component["purl"])
    product = {
        "type": "application",
        "bom-ref": "isthmus",
        "name": "isthmus",
        "version": release.version,
        "description": DESCRIPTION,
        "licenses": [{"expression": release.licence}],
        "properties": [{"name": "isthmus:commit", "value": release.commit}],
    }
    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        # A random serial number would change the checksum in every run.
        "serialNumber": uuid.uuid5(uuid.NAMESPACE_OID, json.dumps([product, components])).urn,
        "version": 1,
        "metadata": {"timestamp": datetime.fromtimestamp(release.epoch, UTC).isoformat(), "component": product},
        "components": components,
    }
    path.write_text(json.dumps(document, indent=2) + "\n")
