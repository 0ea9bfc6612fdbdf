"""Snapshot files: `[section]` headers, each followed by one entry per line."""

from collections.abc import Iterable, Mapping
from pathlib import Path

DIRECTORY = Path(__file__).resolve().parent / "snapshots"
_HEADER = "# Recorded from the release by `python -m tests.compat.generate`. Do not edit."


def write(version: str, name: str, sections: Mapping[str, Iterable[str]]) -> None:
    lines = [_HEADER]
    for section in sorted(sections):
        lines += [f"[{section}]", *sorted(set(sections[section]))]
    (DIRECTORY / version).mkdir(exist_ok=True)
    (DIRECTORY / version / f"{name}.txt").write_text("\n".join(lines) + "\n")


def read(version: str, name: str) -> dict[str, list[str]]:
    sections: dict[str, list[str]] = {}
    entries: list[str] = []
    for line in (DIRECTORY / version / f"{name}.txt").read_text().splitlines()[1:]:
        if line.startswith("["):
            entries = sections[line[1:-1]] = []
        else:
            entries.append(line)
    return sections


def missing(
    recorded: Mapping[str, Iterable[str]], current: Mapping[str, Iterable[str]]
) -> list[str]:
    """List the recorded sections and entries that `current` lacks. Additions are allowed."""
    lost = []
    for section, entries in recorded.items():
        if section in current:
            lost += [f"[{section}] {e}" for e in sorted(set(entries) - set(current[section]))]
        else:
            lost.append(f"[{section}]")
    return lost
