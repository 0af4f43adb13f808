"""The parts of .ci/long. `suites` is the list of suites, `runner` runs them, `results` stores and `report` prints the outcomes."""
