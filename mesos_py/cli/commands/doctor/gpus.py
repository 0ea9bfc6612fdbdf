"""The GPU self-test, which runs `cuda_probe` as an ordinary task on every free GPU."""

from __future__ import annotations

import asyncio
import json
import platform
import secrets
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

from mesos_py.base.consumption import utilization
from mesos_py.base.human_units import format_size
from mesos_py.cli.commands.doctor.cluster import Record
from mesos_py.cli.commands.doctor.findings import Finding
from mesos_py.cli.commands.doctor.verdicts import HERE, OK, PROBLEM, SKIPPED, WARNING, Verdict
from mesos_py.errors import MesosPyError, Unavailable, shortened
from mesos_py.host import cuda_probe
from mesos_py.host.gpu_readings import NvmlChild
from mesos_py.model.task_devices import devices_of
from mesos_py.operator import OperatorClient
from mesos_py.resources.gpus import is_gpu, profile_of
from mesos_py.v1.types_pb2 import TotalUsage
from mesos_py.version import VERSION

# Long enough for two readings at the agent's default interval.
BUSY_S: Final = 11
_NVML_TIMEOUT_S: Final = 30.0
_FAULTS: Final = ("hardware", "driver", "failures")
_PARALLEL_AGENTS: Final = 8
_REPORT: Final = "If CUDA works outside the cluster, attach this output to a bug report."


def check_driver() -> Iterator[Finding]:
    """Report what NVML says on this host, including each call that failed."""

    async def read() -> dict[str, Any]:
        child = NvmlChild(0, _NVML_TIMEOUT_S)
        try:
            return await child.read()
        finally:
            await child.close()

    versions = f"mesos-py {VERSION}, {platform.platform()}"
    try:
        reading = asyncio.run(read())
    except Unavailable as error:
        fix = "On a GPU host, check that `nvidia-smi` works."
        yield Finding("gpu-driver", HERE, WARNING, f"{error.message} ({versions})", fix)
        return
    yield Finding("gpu-driver", HERE, OK, f"driver {reading['driver']} ({versions})")
    for gpu in reading["gpus"]:
        names = "model", "uuid", "minor", "memory_total", "memory_used", "utilization"
        problem = gpu["error"] or gpu["unready"]
        facts = [problem, *(f"{name}={gpu.get(name)}" for name in names)]
        facts.append(f"processes={len(gpu.get('processes', ()))}")
        facts += (f"{call}: {why}" for call, why in gpu.get("failures", {}).items())
        status, text = PROBLEM if problem else OK, "; ".join(filter(None, facts))
        yield Finding("gpu-driver", f"{HERE}, GPU {gpu['index']}", status, text)


def check_tasks(
    master: str, timeout_s: float, is_wanted: Callable[[Record], bool]
) -> list[Finding]:
    """Test the free GPUs of the wanted agents."""
    try:
        with (
            OperatorClient(master, timeout_s=timeout_s) as client,
            ThreadPoolExecutor(_PARALLEL_AGENTS) as pool,
        ):
            agents = filter(is_wanted, client.agents())
            results = pool.map(lambda agent: list(_check_agent(client, master, agent)), agents)
            found = [each for some in results for each in some]
    except MesosPyError as error:
        return [Finding("gpu-cuda", "the cluster", SKIPPED, error.message)]
    fix = "Run `sudo mesos-py doctor` on a master, which finds the GPUs that are not offered."
    return found or [Finding("gpu-cuda", "the cluster", SKIPPED, "no agent offers a GPU", fix)]


def _check_agent(client: OperatorClient, master: str, agent: Record) -> Iterator[Finding]:
    host, name = agent.agent_info.hostname, f"gpu-self-test-{secrets.token_hex(4)}"
    for resource in sorted(filter(is_gpu, {each.resource for each in agent.devices})):
        devices = [each for each in agent.devices if each.resource == resource]
        free = sum(agent.active and not (each.assigned or each.problem) for each in devices)
        probes, failure = _run(master, host, name, resource, free) if free else ({}, "")
        ended = [each.statuses for each in client.tasks(search=name) if each.statuses]
        used = {device: each[-1].total_usage for each in ended for device in devices_of(each)}
        for each in devices:
            subject = f"{host}, GPU {each.index or each.name}"
            if each.name in probes:
                verdicts = judge(probes[each.name], used.get(each.name, TotalUsage()))
                yield from (Finding(check, subject, *verdict) for check, verdict in verdicts)
            else:
                why = each.problem or "it is in use" * each.assigned or failure
                status = PROBLEM if each.cause in _FAULTS else SKIPPED
                yield Finding("gpu-cuda", subject, status, why or "no test task got this GPU")


def _run(
    master: str, host: str, name: str, resource: str, count: int
) -> tuple[dict[str, Any], str]:
    """Run the probes, and return their results by device name, and the last error message."""
    source = Path(cuda_probe.__file__).read_text()
    argv = [sys.executable, "-P", "-m", "mesos_py.cli", "run", "--master", master, "--name", name]
    argv += "--host", host, "-n", str(count), "--gpus", f"{profile_of(resource)}:1".lstrip(":")
    argv += "--cpus", "0.1", "--time-limit", "1m", "--timeout", "90s", "--no-rerun", "--prefix"
    argv += "--", "python3", "-c", source, str(BUSY_S)
    done = subprocess.run(
        argv,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
        check=False,
    )
    lines = (line.partition("| ")[2] for line in done.stdout.splitlines())
    probes = [
        json.loads(line) for line in lines if line.startswith('{"assigned"') and line[-1] == "}"
    ]
    failure = shortened(" ".join(done.stderr.splitlines()[-2:]), 500) if done.returncode else ""
    return {each["assigned"]: each for each in probes}, failure


def judge(probe: Mapping[str, Any], used: TotalUsage) -> Iterator[tuple[str, Verdict]]:
    """Judge what a probe printed, and what the agent measured meanwhile."""
    if "error" in probe:
        yield "gpu-cuda", Verdict(PROBLEM, probe["error"], _REPORT)
        return
    given = probe["assigned"].partition("=")[2]
    is_other = given.startswith(("GPU-", "MIG-")) and given[4:] != probe["uuid"]
    text = f"given {given} with CUDA_VISIBLE_DEVICES={probe['variable']}, CUDA saw "
    text += f"{probe['visible']} GPU(s) and computed on {probe['uuid']}"
    is_wrong = is_other or probe["visible"] != 1
    yield "gpu-cuda", Verdict(PROBLEM, text, _REPORT) if is_wrong else Verdict(OK, text)
    text = f"without that variable, the task can use {probe['reachable']} GPU(s)"
    fix = "Give the agent --devices gpus=nvidia.com/gpu and --isolation cgroups."
    yield (
        "gpu-isolation",
        Verdict(WARNING, text, fix) if probe["reachable"] > 1 else Verdict(OK, text),
    )
    percent = utilization(used.gpu_busy_seconds, used.gpu_measured_seconds)
    text = f"the agent measured {percent}% use and {format_size(used.peak_gpu_memory_bytes)}"
    if percent is None and given.startswith("MIG-") and used.peak_gpu_memory_bytes:
        yield "gpu-use", Verdict(OK, "the agent measured the memory; a slice has no utilization")
    elif percent is None:
        fix = "Look for NVML in the agent's log."
        yield "gpu-use", Verdict(WARNING, "the agent could not measure the GPU's use", fix)
    else:
        fix = f"Do not use --max-gpu-idle, which would stop busy tasks. {_REPORT}"
        yield "gpu-use", Verdict(OK, text) if percent else Verdict(PROBLEM, text, fix)
