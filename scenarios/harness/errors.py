"""The two ways in which a suite ends early. Their messages are for the person who runs the suite."""


class Failed(Exception):
    """A command failed, something that was waited for did not happen, or the mesh has not done what the manual says."""


class Skipped(Exception):
    """A story cannot run on this machine, or with the options that were given. The message says what the story needs."""
