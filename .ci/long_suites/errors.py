"""The error with which the command ends when it cannot do its work."""


class RefusedError(Exception):
    """The command cannot go on. The message says why, and what to do."""
