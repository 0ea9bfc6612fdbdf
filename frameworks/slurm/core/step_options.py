"""Parse the values of the options that say how the tasks of a step run."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable

from frameworks.slurm.core import ranges, values
from frameworks.slurm.core.errors import SlurmError, invalid
from frameworks.slurm.core.options import Options, items

LIMITS = ("AS", "CORE", "CPU", "DATA", "FSIZE", "MEMLOCK", "NOFILE", "NPROC", "RSS", "STACK")
MPI_TYPES = ("none", "pmi2", "pmix")


def check(options: Options, argv: list[str]) -> None:
    """Raise SlurmError if srun would refuse its arguments in a job of any size."""
    if ":" in argv[:-1] and argv[argv.index(":") + 1].startswith("-"):
        raise SlurmError("heterogeneous steps (':') are not supported")
    for parse in (plane_size, gpu_binding, limit_names, mpi_type, open_mode):
        parse(options)
    for name in ("wait", "relative", "immediate"):
        values.number(options, name)
    values.time_limit(options.get("time", "0"))
    if "pty" in options and (other := options.keys() & {"input", "output", "error", "label"}):
        raise SlurmError(f"--pty and --{min(other)} are mutually exclusive")


def open_mode(options: Options) -> str:
    """Return the value of `--open-mode`, expanded to "append" or "truncate"."""
    text = options.get("open-mode", "truncate")
    for mode in ("append", "truncate"):
        if text and mode.startswith(text.lower()):
            return mode
    raise invalid("open-mode", text, "must be append or truncate")


def reads_stdin(options: Options) -> bool:
    """Return whether `--input` leaves the stdin of srun to all tasks or to one rank."""
    text = options.get("input", "all").lower()
    return text == "all" or values.is_number(text)


def plane_size(options: Options) -> int:
    """Return how many consecutive ranks a node gets in each round, or 0 for all of its ranks."""
    text = options.get("distribution", "block")
    # The parts after a colon concern sockets and cores, to which tasks are not bound.
    pattern = r"(?:block|\*|(cyclic)|plane=([1-9][0-9]{0,8}))(?::[a-z*]+){0,2}(?:,nopack)?"
    if not (match := re.fullmatch(pattern, text.lower())):
        raise invalid("distribution", text, "only block, cyclic and plane=SIZE are supported")
    return 1 if match[1] else int(match[2] or 0)


def gpu_binding(options: Options) -> Callable[[int], list[int]] | None:
    """Return a function from a task's local ID to its positions among the step's GPUs.

    Returns None if each task sees all GPUs that the step has on the task's node.
    """
    default = "none"
    if count := values.gpus(options, "gpus-per-task")[1]:
        default = f"per_task:{count}"
    elif count := values.count(options, "ntasks-per-gpu"):
        default = f"single:{count}"
    text = options.get("gpu-bind", default)
    kind, _, rest = text.lower().removeprefix("verbose,").partition(":")
    if kind in ("none", "closest"):
        return None
    if kind in ("single", "per_task") and values.is_number(rest) and 0 < (n := int(rest)) < 10**6:
        return lambda task: [task // n] if kind == "single" else [*range(task * n, task * n + n)]
    pattern = {"map_gpu": r"([0-9]{1,3})", "mask_gpu": r"(?:0x)?([0-9a-f]{1,16})"}.get(kind)
    chosen = []
    for entry in rest.split(","):
        if not pattern or not (match := re.fullmatch(rf"{pattern}(?:\*([1-9][0-9]?))?", entry)):
            forms = "none, closest, single:N, per_task:N, map_gpu:LIST or mask_gpu:LIST"
            raise invalid("gpu-bind", text, f"must be {forms}")
        mask = 1 << int(match[1]) if kind == "map_gpu" else int(match[1], 16)
        chosen += [[n for n in range(mask.bit_length()) if mask >> n & 1]] * int(match[2] or 1)
    return lambda task: chosen[task % len(chosen)]


def limit_names(options: Options) -> list[str]:
    """Return the resource limits that `--propagate` copies from the caller."""
    names = items((options.get("propagate") or "ALL").upper())
    if not set(names) <= {"ALL", "NONE", *LIMITS}:
        raise invalid("propagate", options["propagate"], f"must be NONE or of {','.join(LIMITS)}")
    return [each for each in LIMITS if each in names or "ALL" in names]


def mpi_type(options: Options) -> str:
    """Return one of MPI_TYPES, or "" if `--mpi` is absent."""
    kind = re.sub(r"^pmix_v[0-9]$", "pmix", options.get("mpi", ""))
    if kind not in ("", *MPI_TYPES):
        raise invalid("mpi", kind, f"must be one of {', '.join(MPI_TYPES)}")
    return kind


def multi_prog(text: str, tasks: int, arguments: list[str]) -> list[list[str]]:
    """Return the command of each rank, given the file of `--multi-prog`."""
    found: dict[int, list[str]] = {}
    for line in text.replace("\\\n", "").splitlines():
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        try:
            ids, program, *words = shlex.split(line)
            ranks = range(tasks) if ids == "*" else ranges.parse_ids(ids)
        except ValueError, SlurmError:
            raise invalid("multi-prog", line, "must be RANKS PROGRAM [ARGUMENTS]") from None
        if ids != "*" and (ranks[-1] >= tasks or found.keys() & ranks):
            raise invalid("multi-prog", line, f"must name each rank below {tasks} only once")
        for offset, rank in enumerate(ranks):
            own = (w.replace("%t", str(rank)).replace("%o", str(offset)) for w in (program, *words))
            found.setdefault(rank, [*own, *arguments])
    if missing := set(range(tasks)) - found.keys():
        raise SlurmError(f"the file of --multi-prog has no program for task {min(missing)}")
    return [found[rank] for rank in range(tasks)]
