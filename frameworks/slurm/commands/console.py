"""Print the output and error messages of the Slurm commands."""

from frameworks.slurm.node.host import write_all

# The release of Slurm whose behaviour the commands follow. Client tools read this version to decide
# which options to use.
VERSION = "22.05.8"


def show(lines: list[str]) -> None:
    """Print a command's output lines to stdout."""
    if lines:
        write_all(1, "\n".join([*lines, ""]).encode(errors="replace"))


def complain(command: str, text: str, level: str = "error") -> None:
    """Print an error or a warning."""
    write_all(2, f"{command}: {level}: {text}\n".encode(errors="replace"))
