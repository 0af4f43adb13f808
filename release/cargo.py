"""Runs Cargo on the package of the two programs."""

import json
import os
import subprocess
from pathlib import Path

from checkout import ROOT
from commands import ReleaseError, Tool

CARGO = Tool("cargo", installation="rustup toolchain install stable    # rustup is at https://rustup.rs")


def cargo_programs(subcommand: str, options: list[str], variables: dict[str, str]) -> list[Path]:
    """Runs `cargo build` or `cargo rustc`, and returns the programs."""
    # Cargo's messages say where the programs are, whatever its target directory. Its progress goes to the terminal.
    command = ["cargo", subcommand, "--locked", "--package", "isthmus", "--message-format", "json-render-diagnostics"]
    result = subprocess.run([*command, *options], cwd=ROOT, env=os.environ | variables, stdout=subprocess.PIPE)
    if result.returncode != 0:
        raise ReleaseError(f"`cargo {subcommand} {' '.join(options)}` failed. Cargo's reason is above.")
    messages = [json.loads(line) for line in result.stdout.splitlines()]
    return [Path(message["executable"]) for message in messages if message.get("executable")]
