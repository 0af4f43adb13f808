"""Makes the chosen artifacts from stripped binaries. What several artifacts share is computed once."""

import hashlib
from functools import cached_property
from pathlib import Path

import chart
import crates
import debian
import image
import notices
import oci
import packages
import sbom
from architectures import Architecture
from binaries import Binaries
from checkout import Release
from commands import step
from tree import Tree

KINDS = ("archive", "deb", "image", "chart", "sbom")


class Artifacts:
    def __init__(
        self, release: Release, builds: list[Binaries], image_builds: list[Binaries], reference: oci.Reference, work: Path
    ) -> None:
        self.release = release
        # A build that runs on this machine comes first, if there is one.
        self.builds = builds
        self.image_builds = image_builds
        self.reference = reference
        self.work = work
        self.folder = work / "artifacts"
        self.folder.mkdir()

    @cached_property
    def linked_crates(self) -> dict[Architecture, list[crates.Crate]]:
        return {build.architecture: crates.linked(build.architecture.rust_target) for build in self.builds}

    @cached_property
    def documents(self) -> dict[Architecture, Tree]:
        return {architecture: notices.documents(linked) for architecture, linked in self.linked_crates.items()}

    @cached_property
    def manual(self) -> packages.Manual:
        return packages.generate_manual(self.builds[0], self.work)

    @cached_property
    def base_layers(self) -> dict[Architecture, image.BaseLayer]:
        layers = {}
        for build in self.image_builds:
            with step(f"Collecting Debian's files for {build.architecture.name}"):
                layers[build.architecture] = image.BaseLayer(debian.fetch(build.architecture, self.release), build)
        return layers

    def make_archives(self) -> None:
        for build in self.builds:
            path = self.folder / f"isthmus-{self.release.version}-linux-{build.architecture.name}.tar.gz"
            with step(f"Writing {path.name}"):
                packages.write_archive(self.release, build, self.manual, self.documents[build.architecture], path)

    def make_debian_packages(self) -> None:
        for build in self.builds:
            path = self.folder / f"isthmus_{self.release.version}_{build.architecture.name}.deb"
            with step(f"Writing {path.name}"):
                packages.write_debian_package(self.release, build, self.manual, self.documents[build.architecture], path)

    def make_image(self) -> None:
        base_layers = self.base_layers
        path = self.folder / f"isthmus-{self.release.version}-image.oci.tar"
        with step(f"Writing {path.name} as {self.reference}"):
            layout = oci.Layout(self.release)
            for build in sorted(self.image_builds, key=lambda build: build.architecture.name):
                architecture = build.architecture
                layers = [base_layers[architecture].files, image.program_layer(build, self.documents[architecture])]
                layout.add_image(architecture, layers, image.configuration(self.release))
            layout.write(self.reference, path)

    def make_chart(self) -> None:
        path = self.folder / f"isthmus-{self.release.version}.tgz"
        with step(f"Writing {path.name}"):
            chart.write(self.release, self.reference, self.work, path)

    def make_sbom(self) -> None:
        debian_packages = {package for layer in self.base_layers.values() for package in layer.packages}
        path = self.folder / f"isthmus-{self.release.version}.cdx.json"
        with step(f"Writing {path.name}"):
            linked = {crate for of_architecture in self.linked_crates.values() for crate in of_architecture}
            sbom.write(self.release, linked, debian_packages, path)

    def make(self, kinds: set[str]) -> list[Path]:
        """Returns the artifacts, and last the file with their checksums."""
        makers = {
            "archive": self.make_archives,
            "deb": self.make_debian_packages,
            "image": self.make_image,
            "chart": self.make_chart,
            "sbom": self.make_sbom,
        }
        for kind in KINDS:
            if kind in kinds:
                makers[kind]()
        paths = sorted(self.folder.iterdir())
        sums = self.folder / "SHA256SUMS"
        sums.write_text("".join(f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n" for path in paths))
        return [*paths, sums]
