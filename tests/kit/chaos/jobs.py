"""Jobs with retries, whose tasks fail on one agent in a way that its health checks cannot see.

`python -m tests.kit.chaos.jobs MASTER RESULTS ENOUGH BROKEN` runs them one after another until the
file ENOUGH exists. Each job gets a directory in RESULTS, with a file for each finished instance.
"""

from __future__ import annotations

import itertools
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Final

from mesos_py.base.exit_codes import Exit

INSTANCES: Final = 6
RETRIES: Final = 3


def findings(results: Path) -> list[str]:
    """Return a violation for each job that did not finish."""
    found = []
    for job in sorted(results.iterdir()):
        code = int((job / "code").read_text()) if (job / "code").exists() else None
        done = len(list(job.glob("done-*")))
        # Output cannot be read from an agent that is cut off, and `run` says so.
        if done != INSTANCES or code not in (Exit.OK, Exit.INCOMPLETE):
            found.append(f"job {job.name}: exit code {code}, {done} of {INSTANCES} finished")
    return found


def summary(results: Path) -> str:
    jobs, failures = (len(list(results.glob(each))) for each in ("*", "*/failed-*"))
    return f"{jobs} jobs, {failures} attempts on the broken agent"


def main(master: str, results: str, enough: str, broken: str) -> None:
    for number in itertools.count():
        job = Path(results, str(number))
        job.mkdir(parents=True)
        command = (
            f"cd {shlex.quote(str(job))}; "
            f"case $MESOS_SANDBOX in {shlex.quote(broken)}/*) touch failed-$$; exit 1;; esac; "
            "sleep 1; touch done-$MESOS_PY_INSTANCE"
        )
        argv = [sys.executable, "-m", "mesos_py.cli", "run", f"--master={master}", "--mem=32"]
        argv += [f"--name=job{number}", f"-n{INSTANCES}", f"--retry={RETRIES}", command]
        # A job that found no master was never submitted.
        while (code := subprocess.call(argv)) == Exit.UNREACHABLE and not any(job.iterdir()):
            pass
        (job / "code").write_text(str(code))
        if Path(enough).exists():
            return


if __name__ == "__main__":
    main(*sys.argv[1:])
