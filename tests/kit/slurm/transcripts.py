"""Run the scripts of tests/slurm/scripts.sh, and describe their results in a comparable form."""

import re
from pathlib import Path

# Both clusters count their jobs from here, so that job numbers can be told from other numbers.
FIRST_NUMBER = 7001
_NUMBER = re.compile(r"(?<!\d)7\d{3}(?!\d)")
# Slurm adds these lines to a job's output when a task fails or is stopped.
_DIAGNOSTIC = re.compile(r"^(slurmstepd\S*|srun): .*\n", re.MULTILINE)

_SOURCE = (Path(__file__).parents[2] / "slurm/scripts.sh").read_text()
_FUNCTIONS, *_PARTS = re.split(r"^### (\w+)\n", _SOURCE, flags=re.MULTILINE)
SCRIPTS = dict(zip(_PARTS[::2], _PARTS[1::2], strict=True))


def transcript(shell, name):
    """Return what a script prints, followed by the files that it leaves."""
    printed = shell.run(f"{_FUNCTIONS}{SCRIPTS[name]}\ntrue")
    files = [
        f"--- {path.relative_to(shell.home)}\n{path.read_text()}"
        for path in shell.home.rglob("*")
        if path.is_file() and path.suffix != ".sh"
    ]

    def neutral(text):
        return _NUMBER.sub("JOB#", _DIAGNOSTIC.sub("", text.replace(str(shell.home), "~")))

    return "".join([neutral(f"{printed}\n"), *sorted(map(neutral, files))])
