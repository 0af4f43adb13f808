"""Writes the files that a running proxy or control watches."""

from pathlib import Path


def replace(path: Path, text: str) -> None:
    """Renames a draft into place, so that no reader sees half of the text."""
    draft = path.with_name(f"{path.name}.draft")
    draft.write_text(text)
    draft.rename(path)
