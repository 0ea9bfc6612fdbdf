"""The error that a command prints before it exits with 1."""


class SlurmError(Exception):
    """An error of a Slurm command.

    This is not a MesosPyError, so that a job's launcher can start without importing the SDK.
    """


class UnknownJob(SlurmError):
    """The error for a job that does not exist. Client tools expect Slurm's exact message."""


class OutOfMemory(SlurmError):
    """The error with which a job's launcher ends if any process of the job was OOM-killed."""


def invalid(option: str, value: str, reason: str) -> SlurmError:
    """Return the error for a bad value of a long option."""
    shown = value if len(value) <= 200 else f"{value[:200]}..."
    return SlurmError(f"Invalid --{option} specification {shown!r}: {reason}")
