"""The `mesos-py top` command, a live view of container resource usage."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

import click

from mesos_py.base.local_hosts import agent_name
from mesos_py.cli import completers, output, queue_text
from mesos_py.cli.options import DURATION, json_option, with_master
from mesos_py.cli.output import Column, Row
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import InvalidValue, Refused, Unavailable

if TYPE_CHECKING:
    from rich.console import Console, RenderableType

    from mesos_py.operator import OperatorClient
    from mesos_py.usage import Names
    from mesos_py.v1.operator_pb2 import Response

MIN_INTERVAL_S: Final = 0.1
# Timeout for agent responses. Must be shorter than the default --timeout.
AGENTS_S: Final = 2.0
_GROUPS: Final = ("container", "framework", "agent")
_SORT_KEYS: Final = (
    *(
        "cpu",
        "mem",
        "peak",
        "pids",
        "throttled",
        "read",
        "write",
        "rx",
        "tx",
        "disk",
        "gpu",
        "name",
    ),
)


@click.command(short_help=SUMMARIES["top"])
@click.option(
    "--framework",
    metavar="NAME|ID",
    help="Only containers of this framework.",
    shell_complete=completers.frameworks,
)
@click.option(
    "--agent",
    metavar="ID|HOST",
    help="Only containers on this agent.",
    shell_complete=completers.agents,
)
@click.option(
    "--by",
    "group",
    type=click.Choice(_GROUPS),
    default="container",
    show_default=True,
    help="Show one row per container, framework or agent.",
)
@click.option(
    "--sort",
    "order",
    type=click.Choice(_SORT_KEYS),
    default="cpu",
    show_default=True,
    help="Column to sort by.",
)
@click.option(
    "--interval",
    "interval_s",
    type=DURATION,
    default="2s",
    show_default=True,
    help="Time between samples.",
)
@click.option(
    "--once", is_flag=True, help="Print one table and exit.  [default: if stdout is not a terminal]"
)
@json_option
@with_master
def command(
    client: OperatorClient,
    *,
    framework: str | None,
    agent: str | None,
    group: str,
    order: str,
    interval_s: float,
    once: bool,
    as_json: bool,
) -> None:
    """Show the CPU, GPU, memory, disk and network usage of containers.

    \b
    Examples:
      mesos-py top --by framework --sort mem  # who uses the most memory
      mesos-py top --once --json              # one sample, for a script

    Rates are computed between consecutive samples. CPU time, memory and process counts are always
    available; other columns depend on the agents' isolators. Press Ctrl-C to exit.
    """
    from mesos_py.cli import find

    if interval_s < MIN_INTERVAL_S:
        raise InvalidValue("--interval", interval_s, f"must be at least {MIN_INTERVAL_S:g} s")
    framework_id = find.framework(client, framework).id.value if framework else None
    agent_id = find.agent(client, agent) if agent else None
    looks = Looks(client, framework_id, agent_id, group, order)
    if as_json or once or not output.on_terminal():
        looks.take()
        time.sleep(interval_s)
        looks.take()
        output.show(looks.rows, columns(looks.rows, group), as_json=as_json, empty="no containers")
        for line in looks.remarks:
            click.echo(f"mesos-py top: {line}", err=True)
        return
    from rich.console import Console

    watch(looks, Console(highlight=False), lambda: time.sleep(interval_s))


class Looks:
    """A usage sampler that computes rates from its two latest samples."""

    def __init__(
        self,
        client: OperatorClient,
        framework_id: str | None,
        agent_id: str | None,
        group: str,
        order: str,
    ) -> None:
        self._client = client
        self._framework_id = framework_id
        self._agent_id = agent_id
        self.group = group
        self._order = order
        self._last: Response.GetUsage | None = None
        # The submission number and user of each container, by container ID.
        self._owners: dict[str, Row] = {}
        self.rows: list[Row] = []
        # Warnings about data that is missing from the rows.
        self.remarks: list[str] = []

    def take(self) -> None:
        """Take a sample and update the rows. If the request raises, the old rows are kept."""
        from mesos_py import usage

        found = self._client.usage(self._framework_id, self._agent_id, agents_s=AGENTS_S)
        rows = usage.rows(self._last, found, self._names(found))
        if self.group == "container":
            if any(row["container_id"] not in self._owners for row in rows):
                self._owners = self._find_owners(rows)
            rows = [{**row, **self._owners[row["container_id"]]} for row in rows]
        self.rows = list(usage.ordered(usage.summed(rows, self.group), self._order))
        self.remarks = [f"missing: {each.reason}" for each in found.missing]
        if found.left_out:
            self.remarks.append(
                f"{found.left_out} more containers; filter with --framework or --agent"
            )
        self._last = found

    def _find_owners(self, rows: Sequence[Row]) -> dict[str, Row]:
        from mesos_py.cli.rows import task_number

        entries, tasks = [], []
        # The right to see usage does not include the right to list work.
        with contextlib.suppress(Refused):
            entries = queue_text.fetch(self._client)["entries"]
            if any(each["number"] for each in entries):
                tasks = self._client.tasks(self._framework_id, max_completed=0)
        users = {each["framework_id"]: each["user"] for each in entries}
        numbers = {(t.framework_id.value, t.task_id.value): task_number(t) for t in tasks}
        return {
            row["container_id"]: {
                "number": numbers.get((row["framework_id"], row["executor_id"])),
                "user": users.get(row["framework_id"]),
            }
            for row in rows
        }

    def _names(self, found: Response.GetUsage) -> Names:
        from mesos_py.usage import Names

        if not any(agent.containers for agent in found.agents):
            return Names({})
        known = self._client.frameworks().frameworks
        infos = [each.framework_info for each in known]
        return Names({info.id.value: info.name for info in infos})


def watch(looks: Looks, console: Console, pause: Callable[[], None]) -> None:
    """Sample and redraw the screen repeatedly until Ctrl-C."""
    from rich.live import Live

    try:
        with Live(console=console, screen=True, auto_refresh=False) as live:
            while True:
                try:
                    looks.take()
                except Unavailable as error:
                    # The master may recover, so keep showing the last sample.
                    looks.remarks = [str(error)]
                live.update(_render(looks, console), refresh=True)
                pause()
    except KeyboardInterrupt:
        pass


def _render(looks: Looks, console: Console) -> RenderableType:
    from rich.console import Group
    from rich.text import Text

    max_rows = max(1, console.height - 3 - len(looks.remarks))
    shown = looks.rows[:max_rows]
    lines: list[RenderableType] = [_headline(looks, len(shown))]
    lines.append(output.table(shown, columns(looks.rows, looks.group)))
    lines += [Text(line, style="yellow") for line in looks.remarks]
    return Group(*lines)


def _headline(looks: Looks, shown: int) -> RenderableType:
    from rich.text import Text

    listed = looks.rows
    cpu = sum(row["cpu"] or 0.0 for row in listed)
    memory = sum(row["memory"] or 0 for row in listed)
    count = sum(row["containers"] for row in listed)
    cut = f", showing the first {shown} {looks.group}s" if shown < len(listed) else ""
    text = f"{count} containers: {cpu:.2f} cores, {size(memory)}B{cut}"
    return Text(text, style="bold")


def columns(listed: Sequence[Row], group: str) -> list[Column]:
    """Return the columns of the usage table, omitting optional ones that have no data."""
    title = {"container": "CONTAINER", "framework": "FRAMEWORK", "agent": "AGENT"}[group]
    first = [Column(title, lambda row: agent_name(row["name"]))]
    if group == "container":
        number = Column("NUMBER", lambda row: row.get("number") or "")
        user = Column("USER", lambda row: row.get("user") or "")
        first += (each for each in (number, user) if any(map(each.text, listed)))
        first.append(Column("FRAMEWORK", lambda row: row["framework"], loose=True))
        first.append(Column("HOST", lambda row: agent_name(row["hostname"])))
    else:
        first.append(Column("COUNT", lambda row: str(row["containers"]), right=True))
    numbers = [
        ("cpu", Column("CPU", lambda row: cores(row["cpu"]), right=True)),
        ("cpus", Column("/CPUS", lambda row: output.amount(row["cpus"]), right=True)),
        ("throttled", Column("THR", lambda row: percent(row["throttled"]), right=True)),
        ("memory", Column("MEM", lambda row: size(row["memory"]), right=True)),
        ("mem", Column("/MEM", lambda row: size(_mb_to_bytes(row["mem"])), right=True)),
        ("memory_peak", Column("PEAK", lambda row: size(row["memory_peak"]), right=True)),
        ("gpus", Column("GPU", _gpu_use, right=True)),
        ("gpus", Column("/GPUS", lambda row: output.amount(row["gpus"]), right=True)),
        ("gpu_memory", Column("GPU-MEM", lambda row: size(row["gpu_memory"]), right=True)),
        ("pids", Column("PIDS", lambda row: output.amount(row["pids"]), right=True)),
        ("io_read", Column("READ/s", lambda row: size(row["io_read"]), right=True)),
        ("io_write", Column("WRITE/s", lambda row: size(row["io_write"]), right=True)),
        ("net_rx", Column("RX/s", lambda row: size(row["net_rx"]), right=True)),
        ("net_tx", Column("TX/s", lambda row: size(row["net_tx"]), right=True)),
        ("disk", Column("DISK", lambda row: size(row["disk"]), right=True)),
    ]
    always = ("cpu", "cpus", "memory", "mem", "pids")
    return first + [
        column
        for name, column in numbers
        if name in always or any(row.get(name) is not None for row in listed)
    ]


def _gpu_use(row: Row) -> str:
    return output.gpu_use(row["gpu_utilization"]) if row["gpus"] else ""


def _mb_to_bytes(mem_mb: float | None) -> float | None:
    return None if mem_mb is None else mem_mb * 2**20


def cores(value: float | None) -> str:
    return "" if value is None else f"{value:.2f}"


def percent(value: float | None) -> str:
    return "" if value is None else f"{value:.0%}"


def size(value: float | None) -> str:
    """Format a byte count with at most three digits, such as "980", "1.2K" or "34M"."""
    if value is None:
        return ""
    for unit in ("", "K", "M", "G", "T"):
        if value < 999.5 or unit == "T":
            break
        value /= 1024
    if unit and value < 9.95:
        return f"{value:.1f}{unit}"
    return f"{value:.0f}{unit}"
