"""Writes an OCI image layout as a tar archive, with one index for all architectures.

The format is https://github.com/opencontainers/image-spec/blob/main/image-layout.md. Neither umoci nor skopeo creates an index
of several architectures, so the few JSON documents are written here. release/test reads the result with skopeo.
"""

import hashlib
import json
import re
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import tree
from architectures import Architecture
from checkout import Release
from commands import ReleaseError
from tree import File, Tree

INDEX = "application/vnd.oci.image.index.v1+json"
MANIFEST = "application/vnd.oci.image.manifest.v1+json"
CONFIG = "application/vnd.oci.image.config.v1+json"
LAYER = "application/vnd.oci.image.layer.v1.tar+gzip"
# containerd stores a name as it is, whereas the kubelet adds a registry to a name that has none. So the registry is required.
REFERENCE = re.compile(r"((?:localhost|[\w-]+(?:\.[\w-]+)+|[\w-]+(?=:))(?::\d+)?(?:/[a-z0-9][a-z0-9._-]*)+):(\w[\w.-]{0,127})")


@dataclass(frozen=True)
class Reference:
    repository: str
    tag: str

    @staticmethod
    def parse(text: str) -> Reference:
        match = REFERENCE.fullmatch(text)
        if not match:
            raise ReleaseError(f"--image {text} is not REGISTRY/NAME:TAG with a name in lower case, such as localhost/isthmus:1.")
        return Reference(match[1], match[2])

    def __str__(self) -> str:
        return f"{self.repository}:{self.tag}"


def digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def encode(document: dict[str, Any]) -> bytes:
    return json.dumps(document, sort_keys=True, separators=(",", ":")).encode()


class Layout:
    def __init__(self, release: Release) -> None:
        self.release = release
        self.files: Tree = {"oci-layout": File(encode({"imageLayoutVersion": "1.0.0"}))}
        self.manifests: list[dict[str, Any]] = []

    def add_blob(self, media_type: str, content: bytes) -> dict[str, Any]:
        """Returns the descriptor of the blob."""
        name = digest(content)
        self.files[f"blobs/{name.replace(':', '/')}"] = File(content)
        return {"mediaType": media_type, "digest": name, "size": len(content)}

    def add_image(self, architecture: Architecture, layers: list[Tree], configuration: dict[str, Any]) -> None:
        diff_ids = []
        descriptors = []
        for layer in layers:
            archive = tree.to_tar(tree.with_folders(layer), self.release.epoch)
            diff_ids.append(digest(archive))
            descriptors.append(self.add_blob(LAYER, tree.compress(archive, self.release.gzip_level)))
        platform = {"os": "linux", "architecture": architecture.name}
        config = {
            **platform,
            "created": datetime.fromtimestamp(self.release.epoch, UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
            "config": configuration,
            "rootfs": {"type": "layers", "diff_ids": diff_ids},
        }
        manifest = {
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": self.add_blob(CONFIG, encode(config)),
            "layers": descriptors,
        }
        self.manifests.append(self.add_blob(MANIFEST, encode(manifest)) | {"platform": platform})

    def write(self, reference: Reference, path: Path) -> None:
        # index.json lists the images of an archive by name. So the index of the architectures is a blob below it.
        image = self.add_blob(INDEX, encode({"schemaVersion": 2, "mediaType": INDEX, "manifests": self.manifests}))
        image["annotations"] = {"io.containerd.image.name": str(reference), "org.opencontainers.image.ref.name": reference.tag}
        self.files["index.json"] = File(encode({"schemaVersion": 2, "mediaType": INDEX, "manifests": [image]}))
        path.write_bytes(tree.to_tar(tree.with_folders(self.files), self.release.epoch))
