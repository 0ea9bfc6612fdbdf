"""Tell the launcher which processes of a job should get a signal.

Slurm can signal a job's steps, the script's shell, or both, but mesos-py delivers only a signal
number to a task. Each (target, signal) pair is therefore encoded as a *carrier* signal, usually a
real-time signal, which the launcher decodes. Running jobs depend on the numbers of the carriers, so
their order must not change.
"""

from frameworks.slurm.core.errors import invalid

STEPS, SHELL, EVERYTHING = "steps", "shell", "everything"
# The time between SIGTERM and SIGKILL, which is Slurm's default KillWait.
KILL_WAIT_S = 30

_NAMES = (
    "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP "
    "TSTP TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS"
)
# Linux signal numbers are hard-coded, because the client's system may number them differently.
NUMBERS = {name: number for number, name in enumerate(_NAMES.split(), 1)}
_SUPPORTED = "HUP INT QUIT ABRT USR1 USR2 ALRM TERM CONT STOP TSTP URG XCPU"
_ALL = [NUMBERS[name] for name in _SUPPORTED.split()]
# The signals that srun passes to its tasks unchanged.
FORWARDED = frozenset(_ALL) - {NUMBERS["STOP"]}

PREEMPTION, TERMINATE_STEPS, SUSPEND_STEPS = 35, 36, 37
# Tells an srun process to kill its tasks.
ABORT_STEP = 35
# Tells the launcher that the time limit is near. A process that has no handler yet ignores WINCH.
NOTICE = NUMBERS["WINCH"]
# Maps each signal that the launcher receives to the target and signal to forward. SIGTERM itself
# has no entry, because it ends the job.
ROUTES = {
    **{number: (STEPS, number) for number in FORWARDED - {NUMBERS["TERM"]}},
    TERMINATE_STEPS: (STEPS, NUMBERS["TERM"]),
    SUSPEND_STEPS: (STEPS, NUMBERS["STOP"]),
    **dict(enumerate(((to, number) for to in (SHELL, EVERYTHING) for number in _ALL), 38)),
}


def number_of(text: str) -> int | None:
    """Return the number of a signal such as `SIGUSR1`, `usr1` or `10`."""
    name = text.upper().removeprefix("SIG")
    return next((n for known, n in NUMBERS.items() if name in (known, str(n))), None)


def carrier(target: str, signal: str) -> int:
    """Encode `target` and `signal` as one signal number, which the job's launcher decodes."""
    wanted = target, number_of(signal)
    for number, route in ROUTES.items():
        if route == wanted:
            return number
    raise invalid("signal", signal, f"must be one of {_SUPPORTED}")
