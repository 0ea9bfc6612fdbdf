"""Parse command lines by the rules of getopt_long, which Slurm uses.

click is not used, because importing it would take longer than most of these commands take to run.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable

from frameworks.slurm.core.errors import SlurmError

# Option values by long option name. An option without an argument has the value "".
Options = dict[str, str]


class Parser:
    """A parser for the options of one command.

    Args:
        table: Space-separated option specifications. For example, `t,time=` defines `-t` and
            `--time`. Each lists an optional letter, the long name and any aliases. The suffix `=`
            requires a value, and `?` allows an optional attached value. The suffix `+` requires a
            value, and joins the values of a repeated option with commas.
        rare: More options. An abbreviation that also matches an option of `table` means that one.
        has_command: Whether option parsing stops at the first operand.
    """

    def __init__(self, table: str, rare: str = "", *, has_command: bool = False) -> None:
        self._has_command = has_command
        self._known: dict[str, tuple[str, str]] = {}
        self._rare = long_names(rare) - long_names(table)
        for entry in (*table.split(), *rare.split(), "V,version", "help,usage"):
            kind = entry[-1] if entry[-1] in "=?+" else ""
            names = entry.removesuffix(kind).split(",")
            long = next(name for name in names if len(name) > 1)
            for name in names:
                self._known[f"--{name}" if len(name) > 1 else f"-{name}"] = long, kind

    def parse(self, words: Iterable[str]) -> tuple[Options, list[str]]:
        """Return the options and the operands. Raises SlurmError naming a bad option."""
        options: Options = {}
        operands, rest = [], deque(words)
        while rest and (word := rest.popleft()) != "--":
            if word == "-" or not word.startswith("-"):
                operands.append(word)
                if self._has_command:
                    break
                continue
            name, kind, value = self._take(word, rest)
            earlier = options.pop(name, "")
            options[name] = f"{earlier},{value}" if earlier and kind == "+" else value
        return options, [*operands, *rest]

    def describe(self) -> list[str]:
        """Return a line of help for each option."""
        spellings: dict[tuple[str, str], list[str]] = {}
        for spelling, option in self._known.items():
            spellings.setdefault(option, []).append(spelling)
        values = {"": "", "=": "=VALUE", "?": "[=VALUE]", "+": "=LIST"}
        return [f"  {', '.join(each)}{values[kind]}" for (_, kind), each in spellings.items()]

    def _take(self, word: str, rest: deque[str]) -> tuple[str, str, str]:
        is_long = word.startswith("--")
        spelling, attached, value = word.partition("=")
        if not is_long:
            spelling, attached, value = word[:2], word[2:], word[2:]
        name, kind = self._find(spelling)
        if attached and not kind:
            if is_long or value.startswith("-"):
                raise SlurmError(f"option {spelling!r} takes no value, but got {value!r}")
            rest.appendleft(f"-{value}")
            return name, kind, ""
        if not attached and kind in ("=", "+"):
            if not rest:
                raise SlurmError(f"option {spelling!r} requires a value")
            value = rest.popleft()
        return name, kind, value

    def _find(self, spelling: str) -> tuple[str, str]:
        if spelling in self._known:
            return self._known[spelling]
        found = {option for name, option in self._known.items() if name.startswith(spelling)}
        found = {option for option in found if option[0] not in self._rare} or found
        if len(found) > 1:
            names = ", ".join(sorted(f"--{name}" for name, _ in found))
            raise SlurmError(f"option {spelling!r} is ambiguous: {names}")
        if not found:
            raise SlurmError(f"option {spelling!r} is not supported by mesos-py (see --help)")
        return found.pop()


def long_names(table: str) -> set[str]:
    """Return the long names of the options in a table of `Parser`."""
    return {next(n for n in e.rstrip("=?+").split(",") if len(n) > 1) for e in table.split()}


def items(text: str) -> list[str]:
    """Split a comma-separated list, and drop its empty entries."""
    return [each.strip() for each in text.split(",") if each.strip()]


def refuse_operands(operands: list[str]) -> None:
    """Raise SlurmError if there are operands, for a command that takes only options."""
    if operands:
        raise SlurmError(f"unexpected argument {operands[0]!r}")
