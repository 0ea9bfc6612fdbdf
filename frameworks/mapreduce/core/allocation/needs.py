"""The resource demand that a MapReduce tracker declares to the master.

The master kills other frameworks' tasks to meet this demand, so the demand includes only work that
`placement` would launch on the freed resources.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from frameworks.common.fairness import JobQueue
from frameworks.mapreduce.core.allocation.retries import (
    avoided_by_retries,
)
from frameworks.mapreduce.core.state.jobs import Job, Phase
from frameworks.mapreduce.core.state.scheduler_state import State
from mesos_py.pools.core.demand import WAITING
from mesos_py.scheduler.needs import Need

# These limits keep a request far below the master's size limit.
MAX_NEEDS: Final = 200
MAX_HOSTS: Final = 100
# If the tracker has launched nothing for this long, start the jobs' delay scheduling timers, which
# normally start when a job skips a non-local offer.
STALLED_S: Final = 3.0


def declared(state: State) -> list[Need]:
    """Return the `Need`s for the workers, the running tasks and the waiting tasks, in that order.

    The waiting tasks are listed in scheduling order.
    """
    jobs = [job for job in state.current.values() if job.active]
    running = [
        Need("running tasks", phase.rules.needs, len(phase.live))
        for job in jobs
        for phase in job.phases()
    ]
    left = state.options.min_slots or 2**31
    found: Counter[Need] = Counter()
    for need in (*running, *_waiting(state, jobs)):
        if count := min(need.count, left):
            found[replace(need, count=1)] += count
            left -= count
    needs = [replace(need, count=count) for need, count in found.items()][:MAX_NEEDS]
    # Declare the workers too, or the master would count their resources towards the demand for
    # tasks.
    workers = sum(worker.confirmed for worker in state.cluster.workers())
    if needs and workers and state.options.worker_needs:
        needs.insert(0, Need("workers", state.options.worker_needs, workers))
    return [replace(need, preemptible=True) for need in needs]


def start_locality_wait(state: State, job: Job) -> None:
    """Start a job's delay scheduling timer if the cluster is too full to send any offers.

    The timer normally starts when the job skips a non-local offer. Without the timer, the job would
    wait forever for the hosts that have its input, even if nothing there can be preempted.
    """
    if job.maps.waiting.count and state.now_s - max(state.launched_s, job.submitted_s) >= STALLED_S:
        job.delay.skipped(state.now_s)


def _waiting(state: State, jobs: list[Job]) -> Iterator[Need]:
    queue = JobQueue(state.options.order)
    for job in jobs:
        queue.add(job.number, job.rules.priority, job.held_milli)
    maximum = state.options.max_workers
    new_workers = 2**31 if maximum is None else max(0, maximum - state.cluster.worker_count())
    for number in queue:
        job = state.current[number]
        # Early reduces would only wait for maps, which does not justify killing other tasks.
        phase = job.reduces if job.maps.settled else job.maps
        if not (count := _launchable(job, phase)):
            continue
        hosts, avoid = _input_hosts(state, job, phase), _avoided(state, job, phase)
        need = Need(f"{WAITING} tasks", phase.rules.needs, count, hosts=hosts, avoid=avoid)
        # Add a worker's resources to each task, because the master may pick an agent that has no
        # worker yet.
        anywhere = min(count, new_workers)
        new_workers -= anywhere
        yield replace(need, resources=need.resources + state.options.worker_needs, count=anywhere)
        if count > anywhere:
            yield from _on_workers(state, replace(need, count=count - anywhere))


def _launchable(job: Job, phase: Phase) -> int:
    """Count the waiting tasks that fit within the job's requested slots.

    Tasks beyond those slots are opportunistic, and use only idle resources.
    """
    if not (slots := job.rules.slots.requested):
        return phase.waiting.count
    return min(phase.waiting.count, max(0, slots - len(job.maps.live) - len(job.reduces.live)))


def _input_hosts(state: State, job: Job, phase: Phase) -> frozenset[str]:
    """Return the hosts that the job requires for data locality. An empty set allows any host."""
    if phase.waiting.all_prefer_locality and job.delay.allowed(state.now_s) != "any":
        return frozenset(phase.waiting.input_hosts(MAX_HOSTS))
    return frozenset()


def _avoided(state: State, job: Job, phase: Phase) -> frozenset[str]:
    found = {*job.blame.current(state.now_s), *state.blame.current(state.now_s)}
    return avoided_by_retries(state, job, phase).union(found)


def _on_workers(state: State, need: Need) -> Iterator[Need]:
    """Yield `need`, restricted to the suitable agents that already have a worker, if any."""
    agents = state.cluster.agents.values()
    suitable = (one for one in agents if not need.hosts or set(one.names) & set(need.hosts))
    hosts = sorted({one.hostname for one in suitable if one.worker is not None})[:MAX_HOSTS]
    # Several agents can share a host, so exclude the agents on these hosts that have no worker.
    others = {one.agent_id for one in agents if one.worker is None and one.hostname in hosts}
    if hosts:
        yield replace(need, hosts=frozenset(hosts), avoid=frozenset(others.union(need.avoid)))
