"""Argument parsing, engine set-up, timing and output shared by the programs."""

from __future__ import annotations

import argparse
import importlib
import json
import time
from pathlib import Path
from typing import Any


def parser(**arguments: type) -> argparse.ArgumentParser:
    """Create a parser with `--out` and one required option per name=type argument."""
    made = argparse.ArgumentParser(allow_abbrev=False)
    for name, kind in {"out": Path, **arguments}.items():
        made.add_argument(f"--{name}", type=kind, required=True)
    return made


def engine_parser(**arguments: type) -> argparse.ArgumentParser:
    """Create a parser that also has the `--engine`, `--master` and `--set` options."""
    made = parser(engine=str, master=str, **arguments)
    made.add_argument("--set", action="append", default=[], metavar="NAME=VALUE")
    return made


def context(given: argparse.Namespace) -> Any:
    """Create a SparkContext from the module named by `--engine`."""
    engine = importlib.import_module(given.engine)
    conf = engine.SparkConf().setMaster(given.master).setAppName("bench")
    for each in given.set:
        name, _, value = each.partition("=")
        conf.set(name, value)
    return engine.SparkContext(conf=conf)


class Watch:
    """A stopwatch whose `laps_s` holds the seconds from its creation to each lap."""

    def __init__(self) -> None:
        self._began = time.perf_counter()
        self.laps_s: list[float] = []

    def lap(self) -> None:
        self.laps_s.append(time.perf_counter() - self._began)


def write(out: Path, **found: object) -> None:
    out.write_text(json.dumps(found))
