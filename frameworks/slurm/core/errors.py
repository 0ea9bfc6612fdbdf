"""The error that a command prints before it exits with 1."""

# The launcher's note about a job whose script has outlived an OOM kill begins with these words.
OUT_OF_MEMORY = "Out of memory"


class SlurmError(Exception):
    """A refused request. Not a MesosPyError, so that jobs start without importing the SDK."""


class UnknownJob(SlurmError):
    """A query for a job that does not exist, for which clients expect Slurm's exact words."""


def invalid(option: str, value: str, reason: str) -> SlurmError:
    """Return the error for a bad value of a long option."""
    return SlurmError(f"Invalid --{option} specification {value!r}: {reason}")
