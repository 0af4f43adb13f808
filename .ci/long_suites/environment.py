"""The variables with which a suite runs."""

import os
from fnmatch import fnmatchcase

from long_suites import machine, processes, results
from long_suites.checkout import Checkout
from long_suites.suite import Suite

# These variables make scripts run less than the whole suite, or something else. One that is left in the user's shell must not
# change what "passed" means.
REMOVED = [
    *["ISTHMUS_*", "PROPTEST_*", "CARGO_INCREMENTAL", "KUBECONFIG", "GUEST_SHELL"],
    *["KEEP", "FROM", "SELF_TEST", "CRDS", "OUT"],
    *["VARIANTS", "VARIANTS_*", "NODES", "FLAT", "OVERLAP", "DOMAIN", "CONTROL_ONLY", "BUILT"],
    # With this variable, .ci/kubernetes removes any clusters that it finds.
    "CI",
]
KEPT = ["ISTHMUS_RELEASES"]


def environment_of(suite: Suite, checkout: Checkout, marker: str) -> dict[str, str]:
    variables = {
        name: value
        for name, value in os.environ.items()
        if name in KEPT or not any(fnmatchcase(name, pattern) for pattern in REMOVED)
    }
    if suite.override and (program := checkout.program_of(suite)):
        variables[suite.override] = str(program.path)
    return variables | {
        processes.MARKER_VARIABLE: marker,
        "K8S_OWNER": machine.OWNER,
        # By default, the conformance suites write their reports into the checkout.
        "CONFORMANCE_REPORTS": str(results.file_of(suite, checkout, "log").parent),
        # The log of a suite that is ended must have its last lines.
        "PYTHONUNBUFFERED": "1",
        "CARGO_TERM_COLOR": "never",
        "RUST_BACKTRACE": "1",
    }
