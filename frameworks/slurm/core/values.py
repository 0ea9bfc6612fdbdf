"""Slurm's notations for counts, sizes and durations."""

from __future__ import annotations

import re

from frameworks.slurm.core.errors import invalid
from frameworks.slurm.core.options import Options

_KB = {"K": 1, "M": 2**10, "G": 2**20, "T": 2**30}
# As in `mesos_py.cli.bare_numbers`, which a job's launcher cannot import.
_MAX_DOUBTFUL_MB = 64


def is_number(text: str) -> bool:
    """Return whether text is a decimal number of at most 15 digits."""
    return text.isascii() and text.isdigit() and len(text) <= 15


def count(options: Options, name: str) -> int:
    """Return the positive number in an option, or 0 if the option is absent."""
    if (text := options.get(name)) is None:
        return 0
    if not is_number(text) or not int(text):
        raise invalid(name, text, "must be a positive whole number")
    return int(text)


def number(options: Options, name: str, bare: int = 0) -> int:
    """Return the whole number in an option: 0 if it is absent, and `bare` if it is empty."""
    if (text := options.get(name, "0")) and not is_number(text):
        raise invalid(name, text, "must be a whole number that is not negative")
    return int(text or bare)


def node_range(options: Options) -> tuple[int, int]:
    """Return the bounds in `--nodes=MIN[-MAX]`, or zeros if the option is absent."""
    if (text := options.get("nodes")) is None:
        return 0, 0
    parts = text.split("-", 1)
    if not all(map(is_number, parts)) or not 0 < int(parts[0]) <= int(parts[-1]):
        raise invalid("nodes", text, "must be a positive number, or a range such as 2-4")
    return int(parts[0]), int(parts[-1])


def megabytes(option: str, text: str) -> int:
    """Return a size such as `500` or `4GB` in MB, rounded up."""
    if not (match := re.fullmatch(r"([0-9]{1,15})(?:([KMGT])B?)?", text.upper())):
        raise invalid(option, text, "must be a whole number of MB, or end in K, M, G or T")
    return -(-int(match[1]) * _KB[match[2] or "M"] // 1024)


def memory_doubts(options: Options) -> list[str]:
    """Return a warning for a memory option whose bare number was probably meant as gigabytes."""
    if "parsable" in options:
        # Snakemake gives sizes in MB without a unit, and reads stderr together with the job number.
        return []
    return [
        f"--{name}={text} means {text} MB; for gigabytes, write --{name}={text}G"
        for name in ("mem", "mem-per-cpu", "mem-per-gpu")
        if is_number(text := options.get(name, "")) and 0 < int(text) <= _MAX_DOUBTFUL_MB
    ]


def size_text(mb: int, unit: str = "") -> str:
    """Format a size in `unit`, which defaults to the largest unit that gives a whole number."""
    if unit:
        return f"{mb * 1024 / _KB[unit]:.2f}".removesuffix(".00") + unit
    unit = next((u for u in "TG" if mb and mb * 1024 % _KB[u] == 0), "M")
    return f"{mb * 1024 // _KB[unit]}{unit}"


def time_limit(text: str, option: str = "time") -> int:
    """Return the value of `--time` in seconds, or 0 for no limit."""
    if text.upper() in ("UNLIMITED", "INFINITE", "-1"):
        return 0
    days, has_days, clock = text.rpartition("-")
    parts = clock.split(":")
    if len(parts) > 3 or not all(map(is_number, [days, *parts] if has_days else parts)):
        raise invalid(option, text, "must be M, M:S, H:M:S, D-H, D-H:M or D-H:M:S")
    units = (3600, 60, 1) if has_days or len(parts) == 3 else (60, 1)
    return int(days or 0) * 86400 + sum(int(p) * u for p, u in zip(parts, units, strict=False))


def duration_text(seconds: float | None, *, short: bool = False) -> str:
    """Format a duration as `[D-]HH:MM:SS`. With `short`, omit leading zeros as squeue does."""
    if seconds is None:
        return "UNLIMITED"
    minutes, second = divmod(int(seconds), 60)
    hours, minute = divmod(minutes, 60)
    if hours >= 24:
        return f"{hours // 24}-{hours % 24:02}:{minute:02}:{second:02}"
    if not short:
        return f"{hours:02}:{minute:02}:{second:02}"
    return f"{hours}:{minute:02}:{second:02}" if hours else f"{minute}:{second:02}"


def gpus(options: Options, name: str) -> tuple[str, int]:
    """Parse a GPU option into (type, count).

    The format is `[TYPE:]N`, or `gpu[:TYPE][:N]` for `--gres`.
    """
    if (text := options.get(name, "none")).lower() == "none":
        return "", 0
    parts = text.split(":")
    if name == "gres":
        if parts.pop(0) not in ("gpu", "gres/gpu") or "," in text:
            raise invalid(name, text, "only gpu[:TYPE]:N is supported")
        if not parts or (len(parts) == 1 and not is_number(parts[0])):
            parts.append("1")
    if len(parts) > 2 or not is_number(parts[-1]):
        raise invalid(name, text, "must end in a count, after an optional type, as in a100:2")
    return "".join(parts[:-1]), int(parts[-1])
