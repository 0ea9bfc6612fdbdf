"""Size statistics of the Python standard library, computed by many small tasks.

    mesos-py local --agents 3 -- python -m examples.stdlib_census

Each task runs census_count.py to count the lines, bytes and definitions of some files. The
framework reads each finished task's output through the master, sums the counts by package and
verifies them against a local count.
"""

from __future__ import annotations

import json
import queue
import sys
import sysconfig
import time
from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path

import click
from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn
from rich.table import Table

import mesos_py
from examples import census_count
from mesos_py import (
    TASK_FINISHED,
    FrameworkInfo,
    MasterInfo,
    MesosPyError,
    Offer,
    Resources,
    SchedulerDriver,
    TaskInfo,
    TaskStatus,
)
from mesos_py.operator import OperatorClient

TASK_RESOURCES = Resources.of(cpus=0.5, mem=64)
PACKAGES_SHOWN = 12

Counts = tuple[int, int, int]


class Census(mesos_py.Scheduler):
    """A scheduler that launches one task per file list and queues their terminal updates."""

    def __init__(self, chunks: Sequence[list[str]]) -> None:
        self.waiting = {f"count-{number:03d}": files for number, files in enumerate(chunks)}
        self.launched: dict[str, list[str]] = {}
        self.agents: dict[str, str] = {}
        self.ends: queue.SimpleQueue[TaskStatus | str] = queue.SimpleQueue()

    def resource_offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        placed, _ = mesos_py.match_offers(offers, list(self.waiting), lambda _: TASK_RESOURCES)
        for offer, task_ids in placed:
            driver.launch_tasks(offer, [self._task(task_id, offer) for task_id in task_ids])
        driver.set_needs_offers(bool(self.waiting))

    def _task(self, task_id: str, offer: Offer) -> TaskInfo:
        files = self.launched[task_id] = self.waiting.pop(task_id)
        self.agents[task_id] = offer.agent_id.value
        argv = [sys.executable, census_count.__file__, *files]
        return mesos_py.command_task(task_id, task_id, offer, argv, resources=TASK_RESOURCES)

    def status_update(self, driver: SchedulerDriver, status: TaskStatus) -> None:
        task_id = status.task_id.value
        if not mesos_py.has_ended(status) or task_id not in self.launched:
            return
        files = self.launched.pop(task_id)
        if mesos_py.RetryPolicy(restartable=True).after(status, failures=0):
            # The task was preempted, or its offer or agent was lost.
            self.waiting[task_id] = files
            driver.set_needs_offers(True)
        else:
            self.ends.put(status)

    def reregistered(self, driver: SchedulerDriver, master_info: MasterInfo) -> None:
        driver.reconcile_tasks(self.launched, until_answered=True)

    def error(self, driver: SchedulerDriver, message: str) -> None:
        self.ends.put(message)


def library_files() -> dict[str, str]:
    """Map each standard library source file to its top-level package or module."""
    root = Path(sysconfig.get_paths()["stdlib"])
    found = {}
    for path in sorted(root.rglob("*.py")):
        parts = path.relative_to(root).parts
        if not {"site-packages", "dist-packages", "__pycache__"}.intersection(parts):
            found[str(path)] = parts[0].removesuffix(".py")
    return found


def split_by_size(files: Iterable[str], tasks: int) -> list[list[str]]:
    """Split the files into at most `tasks` lists of roughly equal total size."""
    by_size = sorted(files, key=lambda file: (-Path(file).stat().st_size, file))
    lists: list[list[str]] = [[] for _ in range(tasks)]
    sizes = [0] * tasks
    for file in by_size:
        smallest = sizes.index(min(sizes))
        lists[smallest].append(file)
        sizes[smallest] += Path(file).stat().st_size
    return [each for each in lists if each]


def run_census(
    census: Census, master: str, console: Console, timeout_s: float
) -> dict[str, Counts]:
    """Run the framework until all tasks finish and return the counts for each file."""
    counted: dict[str, Counts] = {}
    total = len(census.waiting)
    framework = FrameworkInfo(name="stdlib-census", failover_timeout=0)
    driver = SchedulerDriver(
        census, framework, master, connect_timeout_s=10, election_timeout_s=120
    )
    driver.state_waiting([("count", TASK_RESOURCES, total)])
    bar = Progress(
        TextColumn("counting"), BarColumn(), MofNCompleteColumn(), console=console, transient=True
    )
    with OperatorClient(master) as operator:
        operator.version()  # fail fast if the master is down; the driver would wait
        driver.start()
        try:
            with bar:
                row = bar.add_task("", total=total)
                for number in range(1, total + 1):
                    end = next_terminal_status(census, operator, driver, timeout_s)
                    counted.update(result_of(end, driver, operator))
                    bar.update(row, completed=number)
                    if not console.is_terminal and (number % 20 == 0 or number == total):
                        console.print(f"counting: {number} of {total} tasks have finished")
        finally:
            driver.stop()
            driver.join()
    return counted


def next_terminal_status(
    census: Census, operator: OperatorClient, driver: SchedulerDriver, timeout_s: float
) -> TaskStatus:
    """Wait for the next terminal update; on timeout, fail with the master's explanation."""
    try:
        end = census.ends.get(timeout=timeout_s)
    except queue.Empty:
        findings = [
            text for each in operator.explain(driver.framework_id) for text in each.findings
        ]
        raise click.ClickException(
            f"no task finished within {timeout_s:.0f} s: {'; '.join(findings)}"
        ) from None
    if isinstance(end, str):
        raise click.ClickException(f"framework error: {end}")
    return end


def result_of(
    status: TaskStatus, driver: SchedulerDriver, operator: OperatorClient
) -> dict[str, Counts]:
    """Parse a finished task's stdout; raise ClickException if the task failed."""
    task_id = status.task_id.value

    def output(name: str) -> str:
        parts = operator.read_log(driver.framework_id, task_id, name)
        return b"".join(part.data for part in parts).decode()

    if status.state != TASK_FINISHED:
        state = mesos_py.short_name(status.state)
        raise click.ClickException(f"task {task_id}: {state}: {status.message}\n{output('stderr')}")
    return {
        file: (counts[0], counts[1], counts[2])
        for file, counts in json.loads(output("stdout")).items()
    }


def by_package(counted: dict[str, Counts], package_of: dict[str, str]) -> dict[str, Counts]:
    """Sum the counts by package, sorted by descending line count."""
    sums: dict[str, Counts] = {}
    for file, counts in counted.items():
        old = sums.get(package_of[file], (0, 0, 0))
        sums[package_of[file]] = (old[0] + counts[0], old[1] + counts[1], old[2] + counts[2])
    return dict(sorted(sums.items(), key=lambda item: (-item[1][0], item[0])))


def total_of(sums: Iterable[Counts]) -> Counts:
    lines, sizes, definitions = zip(*sums, strict=True)
    return sum(lines), sum(sizes), sum(definitions)


def placement_table(census: Census, files: dict[str, list[str]]) -> Table:
    """Build a table of the number of tasks and files per agent."""
    table = Table("agent", "tasks", "files", title="Where the tasks ran", title_justify="left")
    tasks = Counter(census.agents.values())
    for agent_id in sorted(tasks):
        ran = sum(len(files[task]) for task, agent in census.agents.items() if agent == agent_id)
        table.add_row(agent_id, str(tasks[agent_id]), str(ran))
    return table


def result_table(sums: dict[str, Counts]) -> Table:
    """Build a table of the largest packages, the remainder and the total."""
    table = Table(title="The standard library", title_justify="left", show_footer=False)
    table.add_column("package")
    for title in ("lines", "bytes", "definitions"):
        table.add_column(title, justify="right")
    rows = list(sums.items())
    for name, counts in rows[:PACKAGES_SHOWN]:
        table.add_row(name, *(f"{count:,}" for count in counts))
    if others := rows[PACKAGES_SHOWN:]:
        counts = total_of(counts for _, counts in others)
        table.add_row(f"{len(others)} others", *(f"{count:,}" for count in counts))
    table.add_section()
    table.add_row("all", *(f"{count:,}" for count in total_of(sums.values())), style="bold")
    return table


@click.command()
@click.option("--master", envvar="MESOS_PY_MASTER", required=True, metavar="HOST:PORT")
@click.option("--tasks", type=click.IntRange(1, 1000), default=80, show_default=True)
@click.option(
    "--patience",
    type=float,
    default=60,
    show_default=True,
    help="Seconds to wait for the next task to finish.",
)
def main(master: str, tasks: int, patience: float) -> None:
    """Count the lines, bytes and definitions of the standard library on a cluster."""
    console = Console(width=None if sys.stdout.isatty() else 80)
    package_of = library_files()
    chunks = split_by_size(package_of, tasks)
    files = {f"count-{number:03d}": each for number, each in enumerate(chunks)}
    census = Census(chunks)
    console.print(
        f"{len(package_of)} files of Python {sys.version.split()[0]}, {len(chunks)} tasks"
    )
    started = time.monotonic()
    try:
        counted = run_census(census, master, console, patience)
    except MesosPyError as error:
        raise click.ClickException(str(error)) from error
    seconds = time.monotonic() - started
    sums = by_package(counted, package_of)
    console.print(placement_table(census, files))
    console.print(result_table(sums))
    here = by_package(census_count.count_all(package_of), package_of)
    if sums != here:
        differing = [name for name in here if sums.get(name) != here[name]]
        raise click.ClickException(f"results differ from a local count for: {', '.join(differing)}")
    console.print(f"Results match a local count. {len(chunks)} tasks took {seconds:.1f} s.")


if __name__ == "__main__":
    main()
