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
    created = argparse.ArgumentParser(allow_abbrev=False)
    for name, kind in {"out": Path, **arguments}.items():
        created.add_argument(f"--{name}", type=kind, required=True)
    return created


def engine_parser(**arguments: type) -> argparse.ArgumentParser:
    """Create a parser that also has the `--engine`, `--master` and `--set` options."""
    created = parser(engine=str, master=str, **arguments)
    created.add_argument("--set", action="append", default=[], metavar="NAME=VALUE")
    return created


def context(args: argparse.Namespace) -> Any:
    """Create a SparkContext from the module named by `--engine`."""
    engine = importlib.import_module(args.engine)
    conf = engine.SparkConf().setMaster(args.master).setAppName("bench")
    for each in args.set:
        name, _, value = each.partition("=")
        conf.set(name, value)
    return engine.SparkContext(conf=conf)


class Stopwatch:
    """A stopwatch whose `laps_s` holds the seconds from its creation to each lap."""

    def __init__(self) -> None:
        self._start_s = time.perf_counter()
        self.laps_s: list[float] = []

    def lap(self) -> None:
        self.laps_s.append(time.perf_counter() - self._start_s)


def write(out: Path, **results: object) -> None:
    out.write_text(json.dumps(results))
