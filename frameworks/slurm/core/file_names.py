"""Expand the file name patterns of `--output` and `--error`."""

# What Slurm writes for %a outside of an array.
_NO_TASK = "4294967294"


def expand(pattern: str, variables: dict[str, str]) -> str:
    """Expand placeholders such as `%j` and `%4a` from `variables`. Unknown ones are kept."""
    if "\\" in pattern:
        return pattern.replace("\\", "")
    job, step = variables.get("SLURM_JOB_ID"), variables.get("SLURM_STEP_ID")
    values = {
        "%": "%",
        "j": job,
        "J": f"{job}.{step}" if job and step else job,
        "A": variables.get("SLURM_ARRAY_JOB_ID", job),
        "a": variables.get("SLURM_ARRAY_TASK_ID", _NO_TASK),
        "s": step or "batch",
        "t": variables.get("SLURM_PROCID", "0"),
        "n": variables.get("SLURM_NODEID", "0"),
        "N": variables.get("SLURMD_NODENAME"),
        "u": variables.get("SLURM_JOB_USER"),
        "x": variables.get("SLURM_JOB_NAME"),
    }
    done, rest = "", pattern
    while "%" in rest:
        text, _, marked = rest.partition("%")
        tail = marked.lstrip("0123456789")
        width, letter = marked[: len(marked) - len(tail)], tail[:1]
        if (value := values.get(letter)) is None:
            value = f"%{width}{letter}"
        elif width and letter in "jJAastn" and value.isdigit():
            value = value.zfill(min(int(width[:9]), 10))
        done, rest = done + text + value, tail[1:]
    return done + rest


def patterns(settings: dict[str, str]) -> tuple[str, str]:
    """Return the file name patterns of a batch script's stdout and stderr."""
    output = settings.get("output") or f"slurm-{'%A_%a' if 'array' in settings else '%j'}.out"
    return output, settings.get("error") or output


def path_of(pattern: str, variables: dict[str, str], directory: str) -> str:
    """Return the absolute path for a pattern."""
    name = "/dev/null" if pattern.lower() == "none" else expand(pattern, variables)
    return name if name.startswith("/") else f"{directory.rstrip('/')}/{name}"
