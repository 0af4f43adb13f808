"""The files that the command runs and writes."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
RECIPES = ROOT / ".ci/long-recipes"
TEST_BED = ROOT / "scenarios/kubernetes/testbed"
# Cargo has target/long, for the profile of that name.
STATE = ROOT / "target/long-suites"
