"""Describe the GPUs in the result of `queue_text.fetch`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator

from mesos_py.base.human_units import span
from mesos_py.cli import output, queue_text
from mesos_py.cli.output import Column, Row
from mesos_py.errors import shortened
from mesos_py.resources.gpus import model_name, profile_of


def model(gpu: Row) -> str:
    """Return the name by which --gpus selects a GPU, or "" if the model is unknown."""
    return profile_of(gpu["device"]["resource"]) or model_name([gpu["device"]["model"]])


def summary(queue: Row) -> Iterator[str]:
    """Yield lines on the free GPUs by model, and on the unused GPUs."""
    free = Counter(model(each) for each in queue["gpus"] if each["state"] == "free")
    if any(free):
        yield "Free GPUs: " + ", ".join(f"{n} x {name or 'unknown'}" for name, n in free.items())
    unused = Counter(
        each["state"] for each in queue["gpus"] if each["state"] in ("idle", "withheld")
    )
    if unused:
        counts = ", ".join(f"{count} {state}" for state, count in unused.items())
        yield f"Unused GPUs: {counts}; see `mesos-py queue --gpus`"


def use(entry: Row) -> str:
    """Say how an entry of the queue uses its GPUs, or return "" if that is unknown."""
    parts = []
    if entry["gpu_utilization"] is not None:
        parts.append(f"GPU use {output.gpu_use(entry['gpu_utilization'])}")
    if entry["idle_gpus"]:
        parts.append(f"{queue_text.resources({'gpus': entry['idle_gpus']})} idle")
    return ", ".join(parts)


def status(gpu: Row, now_s: float) -> str:
    """Say whether a GPU is free, and if it does no work, why."""
    text: str = gpu["state"]
    if idle := gpu["idle"]:
        text += f" for {span(now_s - idle['since_time'])}"
        if (at_s := idle["reclaim_time"]) is not None:
            text += ", reclaimable" + f" in {span(at_s - now_s)}" * (at_s > now_s)
    if gpu["reason"]:
        text += f"{'' if gpu['state'] == 'withheld' else ', then withheld'}: {gpu['reason']}"
    return text


def table(queue: Row) -> list[str]:
    """Return the lines of a table with one row per GPU."""
    from mesos_py.base.local_hosts import agent_name

    def of_holder(text: Callable[[Row], str]) -> Callable[[Row], str]:
        return lambda row: text(row["holder"]) if row["holder"] else ""

    now_s = queue["time"]
    columns = [
        Column("HOST", lambda row: agent_name(row["host"])),
        Column(
            "GPU", lambda row: row["device"]["index"] or row["device"]["name"].split("=")[-1][:12]
        ),
        Column("MODEL", model),
        Column("USE", lambda row: output.gpu_use(row["device"]["utilization"]), right=True),
        Column("MEMORY", _memory, right=True),
        Column("USER", of_holder(lambda work: work["user"])),
        Column("NUMBER", of_holder(lambda work: output.amount(work["number"])), right=True),
        Column("NAME", of_holder(lambda work: shortened(work["name"], 30))),
        Column("TIME-LEFT", of_holder(lambda work: queue_text.time_left(work, now_s))),
        Column("STATUS", lambda row: status(row, now_s)),
    ]
    return list(output.aligned(queue["gpus"], columns)) if queue["gpus"] else ["No GPUs to list."]


def _memory(gpu: Row) -> str:
    used, total = gpu["device"]["memory_used_bytes"], gpu["device"]["memory_total_bytes"]
    of_total = "" if total is None else f"/{total / 2**30:.0f}"
    return "" if used is None else f"{used / 2**30:.1f}{of_total} GB"
