"""The processor architectures of a release, and the names that tools have for them."""

import platform
from dataclasses import dataclass

from commands import Tool


@dataclass(frozen=True)
class Architecture:
    # The name in Debian and in OCI images.
    name: str
    # What `uname -m` prints.
    machine: str
    # The field e_machine of an ELF header.
    elf_machine: int

    @property
    def is_native(self) -> bool:
        return platform.machine() == self.machine

    @property
    def triplet(self) -> str:
        return f"{self.machine}-linux-gnu"

    @property
    def rust_target(self) -> str:
        return f"{self.machine}-unknown-linux-gnu"

    def gnu_tool(self, command: str, package: str) -> Tool:
        """The variant of a command of gcc or binutils that handles this architecture."""
        if self.is_native:
            return Tool(command, package)
        return Tool(f"{self.triplet}-{command}", f"{package}-{self.triplet.replace('_', '-')}")

    @property
    def gcc(self) -> Tool:
        return self.gnu_tool("gcc", "gcc")

    @property
    def strip(self) -> Tool:
        return self.gnu_tool("strip", "binutils")

    @property
    def cross_libc(self) -> Tool:
        return Tool(f"/usr/{self.triplet}/lib/libc.so", f"libc6-dev-{self.name}-cross")

    @property
    def emulator(self) -> Tool:
        return Tool(f"qemu-{self.machine}-static", "qemu-user-static")


ARCHITECTURES = {
    "amd64": Architecture("amd64", "x86_64", 62),
    "arm64": Architecture("arm64", "aarch64", 183),
}
