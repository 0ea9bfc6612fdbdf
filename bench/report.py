"""Benchmark results, their table and JSON output, and the progress of a running benchmark."""

from __future__ import annotations

import contextlib
import functools
import inspect
import json
import os
import platform
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import asdict, dataclass, field, fields, is_dataclass
from importlib import metadata
from pathlib import Path
from typing import Any, Final

import click
from rich.console import Console
from rich.table import Table

from bench.stats import Spread

HEARTBEAT_S: Final = 30.0
_MAX_LABEL: Final = 100


@dataclass(frozen=True)
class Row:
    """One labelled measurement; `floor` marks a baseline for the preceding row."""

    what: str
    value: Spread
    unit: str
    floor: bool = False
    note: str = ""
    digits: int = 1


@dataclass
class Result:
    """The outcome of one benchmark.

    `aim` describes the target, `reached` summarizes the measurement in the same terms, and `met`
    says whether the target was met. `errors` lists what went wrong during the run, such as lost
    tasks or failed requests. A result with errors is shown and saved, but the command fails.
    """

    name: str
    title: str
    rows: list[Row]
    aim: str
    reached: str
    met: bool
    parameters: dict[str, Any] = field(default_factory=dict)
    details: dict[str, Any] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)


def count_errors(what: str, count: float) -> list[str]:
    """Return an entry for `Result.errors`, such as "lost tasks: 3", unless `count` is zero."""
    return [f"{what}: {count:.0f}"] if count else []


def machine() -> dict[str, Any]:
    """Return the date, hardware, load and software versions to store with a result."""
    return {
        "date": time.strftime("%Y-%m-%d %H:%M:%S %z"),
        "cpu": _cpu_model(),
        "cores": os.cpu_count(),
        "load_average_before": [round(load, 2) for load in os.getloadavg()],
        "system": f"{platform.system()} {platform.release()}",
        "python": platform.python_version(),
        "grpcio": metadata.version("grpcio"),
        "protobuf": metadata.version("protobuf"),
    }


def _cpu_model() -> str:
    try:
        lines = Path("/proc/cpuinfo").read_text().splitlines()
    except OSError:
        return platform.processor()
    return next((x.partition(":")[2].strip() for x in lines if x.startswith("model name")), "")


def show(result: Result, console: Console) -> None:
    table = Table(title=result.title, title_justify="left", title_style="bold")
    table.add_column("")
    table.add_column("median (lowest-highest)", justify="right")
    table.add_column("unit")
    table.add_column("")
    for row in result.rows:
        style = "dim" if row.floor else ""
        note = (
            f"baseline; {row.note}"
            if row.floor and row.note
            else "baseline"
            if row.floor
            else row.note
        )
        table.add_row(row.what, row.value.text(row.digits), row.unit, note, style=style)
    console.print(table)
    word = "[green]met[/]" if result.met else "[yellow]not met[/]"
    console.print(f"{result.reached}; target: {result.aim}: {word}")
    for note in result.notes:
        console.print(note, style="dim", highlight=False)
    for error in result.errors:
        console.print(f"error: {error}", style="red", highlight=False, markup=False)
    console.print()


def save(result: Result, where: dict[str, Any], directory: Path) -> Path:
    """Write or overwrite `<name>.json` in `directory` and return its path."""
    directory.mkdir(parents=True, exist_ok=True)
    path = directory / f"{result.name}.json"
    content = {"machine": where, **asdict(result)}
    path.write_text(json.dumps(content, indent=2) + "\n")
    return path


@dataclass
class _Progress:
    name: str
    began_s: float = field(default_factory=time.monotonic)
    finished: list[dict[str, Any]] = field(default_factory=list)

    def say(self, text: str) -> None:
        # Ignore write errors, so that a closed terminal or pipe does not abort the benchmark.
        with contextlib.suppress(OSError):
            click.echo(f"{self.name} [{time.monotonic() - self.began_s:.0f} s] {text}", err=True)

    def beat(self, ended: threading.Event) -> None:
        while not ended.wait(HEARTBEAT_S):
            self.say("still running")


_tracked: Final[list[_Progress]] = []


@contextlib.contextmanager
def tracking(name: str, where: dict[str, Any], directory: Path) -> Iterator[None]:
    """Print progress, and save the finished steps as `<name>.partial.json` if the block raises."""
    progress, ended = _Progress(name), threading.Event()
    path = directory / f"{name}.partial.json"
    progress.say("started")
    threading.Thread(target=progress.beat, args=[ended], daemon=True).start()
    _tracked.append(progress)
    try:
        yield
    except BaseException as error:
        reason = repr(error) if isinstance(error, Exception) else "interrupted"
        content = {"name": name, "partial": True, "reason": reason, "machine": where}
        directory.mkdir(parents=True, exist_ok=True)
        path.write_text(json.dumps(_plain(content | {"steps": progress.finished}), indent=2) + "\n")
        progress.say(f"incomplete; the partial result is in {path}")
        raise
    finally:
        _tracked.pop()
        ended.set()
    path.unlink(missing_ok=True)


def step[**P, T](measure: Callable[P, T]) -> Callable[P, T]:
    """Decorate a measuring function to print each call and keep its result.

    If the benchmark fails later, the kept results are saved in `<name>.partial.json`.
    """

    @functools.wraps(measure)
    def run(*args: P.args, **kwargs: P.kwargs) -> T:
        if not _tracked:
            return measure(*args, **kwargs)
        progress, first = _tracked[-1], len(_tracked[-1].finished)
        settings = {
            key: value
            for key, value in inspect.signature(measure).bind(*args, **kwargs).arguments.items()
            if isinstance(value, str | int | float | tuple | Path) or is_dataclass(value)
        }
        name = measure.__name__.lstrip("_")
        progress.say(" ".join([name, *(f"{k}={v}" for k, v in settings.items())])[:_MAX_LABEL])
        result = measure(*args, **kwargs)
        # This result supersedes the results of any nested steps.
        progress.finished[first:] = [{"step": name, "settings": settings, "result": result}]
        return result

    return run


def _plain(value: Any) -> Any:
    """Convert a value to JSON types, using the text of any object that has no equivalent."""
    if is_dataclass(value) and not isinstance(value, type):
        value = {each.name: getattr(value, each.name) for each in fields(value)}
    elif hasattr(value, "_asdict"):
        value = value._asdict()
    if isinstance(value, Mapping):
        return {str(key): _plain(each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_plain(each) for each in value]
    return value if isinstance(value, str | int | float | None) else str(value)
