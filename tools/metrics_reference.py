"""Print docs/reference/metrics.md, from the help texts of the metrics."""

from __future__ import annotations

import ast
import functools
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final
from unittest.mock import Mock

from agent.api.http.server import AgentHttp
from agent.usage.statistics import STATISTICS, Kind
from master.api.metrics import catalog, ensemble, protections
from master.api.metrics.agents import MAX_SERIES
from master.api.metrics.role_metrics import MAX_FRAMEWORKS
from master.backup.metrics import backup_families
from mesos_py.security.metrics import security_families
from mesos_py.telemetry import host
from mesos_py.telemetry.metrics import build_info

ROOT: Final = Path(__file__).parents[1]


@functools.cache
def agent_metrics() -> dict[str, str]:
    """Extract the agent's metrics from its source code, as some are registered only with Docker."""
    recorder = Mock()
    AgentHttp.count(Mock(), recorder)
    found = {call.args[0]: call.args[1] for call in recorder.watch.call_args_list}
    for path in (ROOT / "mesos_py/telemetry/metrics.py", *(ROOT / "agent").rglob("*.py")):
        if "metrics." in (source := path.read_text()):
            found.update(_registrations(source))
    return dict(sorted(found.items()))


def _registrations(source: str) -> Iterator[tuple[str, str]]:
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Call(
                func=ast.Attribute(attr="counter" | "gauge" | "histogram" | "watch" as kind),
                args=[ast.Constant(value=str(name)), text, *rest],
            ) if name != "build_info":
                labels = ",".join(ast.literal_eval(rest[0])) if rest and kind != "watch" else ""
                yield f"{name}{{{labels}}}" if labels else name, ast.literal_eval(text)


def _host_metrics() -> dict[str, str]:
    return {"build_info{version}": build_info("").documentation, **host.HELP}


def _security_metrics() -> dict[str, str]:
    return {each.samples[0].name: each.documentation for each in security_families("", Mock())}


def _backup_metrics() -> dict[str, str]:
    return {each.name: each.documentation for each in backup_families("", Mock(), unused=False)}


def _container_metrics() -> dict[str, str]:
    return {
        name + ("_total" if each.kind is Kind.COUNTER else ""): f"{each.help} | `{each.field}`"
        for name, each in STATISTICS.items()
    }


def _table(metrics: Mapping[str, str], *more_columns: str) -> str:
    columns = ("Metric", "Meaning", *more_columns)
    rows = [f"| `{name}` | {text} |" for name, text in metrics.items()]
    return "\n".join([f"| {' | '.join(columns)} |", "|---" * len(columns) + "|", *rows])


def page() -> str:
    return f"""\
# Metrics

This page lists every Prometheus metric of the master and the agent. `make docs` generates it from
their help texts. [Monitoring](../operations/monitoring.md#prometheus) covers scraping and alerts.

Names that end in `_total` are counters, and all others are gauges. Labels are in braces. Counters
without labels start at zero; most series with labels appear with their first event.

On a secure cluster, reading metrics needs an identity that was issued with `--metrics` or
`--admin`. Such an identity gets every series. Any other identity gets status 403. If you write ACLs
yourself, see [which actions control metrics](security/access-control.md#actions).

## Both daemons

The prefix is `mesos_py_master_` or `mesos_py_agent_`.

### Host

A value that cannot be read is NaN. A master without `--work-dir` has no `work_dir_` metrics. The
MapReduce tracker has `mesos_py_mapreduce_build_info`.

{_table(_host_metrics())}

### Security

A daemon exports its certificate's expiry time only if the daemon uses TLS. It also logs a warning
when the certificate [expires soon](security/certificates.md#expiry-warnings). See also
[policy versions](security/policy.md#versions).

{_table(_security_metrics())}

## Master

The prefix is `mesos_py_master_`.

### Process

{_table(catalog.PROCESS | protections.HELP)}

### ZooKeeper and the election

Every master with `--zk` exports its own view of ZooKeeper and the election. The label `own` is
`true` in the series that describes the exporting master itself.
[Monitoring](cluster/monitoring.md#zookeeper) lists the values of `state`.

{_table(ensemble.HELP)}

### Backups

{_table(_backup_metrics())}

### Leader

Only the leader exports the remaining master metrics, which restart from zero after each election.
[Troubleshooting](cluster/troubleshooting.md#masters) explains the anomalies.

{_table(catalog.LEADER)}

### Capacity and demand

These metrics cover scalar resources, reserved or not, with `mem` and `disk` in MB.

*Demand* is the waiting work that connected frameworks report. For each framework, the master counts
the unmet [needs](scheduling-rules.md#needs) or the pending work
(`state_waiting`), whichever has more tasks. A framework that reports neither has no demand.
A role's demand excludes its child roles, so the sum over all roles is the cluster's demand.

{_table(catalog.CAPACITY)}

### Agents and maintenance

`agent_problem`, `agent_down` and `agent_devices_missing` have at most {MAX_SERIES:,} series each.
The metrics that count agents include every agent, even beyond that limit.

{_table(catalog.AGENTS)}

### Frameworks, offers and tasks

See [mandatory needs](scheduling-rules.md#mandatory-needs),
[offer timeouts](scheduling/allocation.md#offer-timeouts) and
[rate limits](security/access-control.md#rate-limits).

{_table(catalog.FRAMEWORKS)}

### Revocation and transactions

*Revocation* is the API's name for [preemption](../concepts/preemption.md). See also
[transactions](scheduling/transactions.md).

{_table(catalog.REVOCATION)}

### Shares

Framework metrics cover the oldest {MAX_FRAMEWORKS:,} frameworks. The built-in allocators leave
`role_lacking` empty; use `role_waiting`. For a plan's consumers, use `mesos-py plan tree --json`.

{_table(catalog.SHARES)}

### Jobs

The label `name` is the job's name. A job's counters survive a master failover. A stopped
job wants no instances, and has neither `job_update` nor `job_last_run_failed`. `recurring` is
`true` if the job has `schedule` or `after`. Submissions have only `job_waiting_instances`, summed
per role with an empty `name`. See also
[monitoring jobs](cluster/monitoring.md#jobs).

{_table(catalog.JOBS)}

## Agent

The prefix is `mesos_py_agent_`. The `docker_` metrics exist only on agents that run Docker
containers, and the `image` metrics only with an [image store](cluster/image-store.md). The
`http_` gauges and the fetcher cache's hits and misses count from the agent's start.

{_table(agent_metrics())}

## Containers

The prefix is `mesos_py_container_`, and the labels are `container`, `executor`, `framework` and
`task` (empty for custom executors). An agent exports a series only while its container runs, and
only if its [isolators](../operations/isolation.md) measure it. Other statistics of a custom
isolator appear as gauges. The fields `mem_peak_bytes`, `mem_oom_kills`, `processes_limit` and
`io_*` are extensions to the Mesos API.

{_table(_container_metrics(), "`ResourceStatistics` field")}
"""


if __name__ == "__main__":
    sys.stdout.write(page())
