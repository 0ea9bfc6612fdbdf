"""A custom executor and its scheduler in one file.

    mesos-py local --agents 2 -- python -m examples.custom_executor

An executor is a framework-supplied process that runs many tasks on one agent, so they can share
loaded code and data. Here each task counts the primes below a limit on an executor thread and
returns the count in its final status update. Framework messages report progress and, at the end,
the number of tasks that each executor ran.

Agents start this same file with the argument `executor`.
"""

from __future__ import annotations

import json
import os
import sys
import threading
from collections.abc import Sequence
from uuid import uuid4

import mesos_py
from mesos_py import (
    Executor,
    ExecutorDriver,
    FrameworkInfo,
    MasterInfo,
    Offer,
    Resources,
    Scheduler,
    SchedulerDriver,
    TaskInfo,
    TaskStatus,
)

NUMBERS = [20_000, 40_000, 60_000, 80_000, 100_000, 120_000]
TASK_NEEDS = Resources.of(cpus=0.2, mem=32)
EXECUTOR_NEEDS = Resources.of(cpus=0.1, mem=64)
POLICY = mesos_py.RetryPolicy(retries=2, restartable=True)


# --- Executor ------------------------------------------------------------------------------------


def primes_below(limit: int, stop: threading.Event) -> int | None:
    """Count the primes below `limit`; return None if `stop` is set first."""
    sieve = bytearray([1]) * limit
    sieve[:2] = b"\0\0"
    for number in range(2, int(limit**0.5) + 1):
        if stop.is_set():
            return None
        if sieve[number]:
            sieve[number * number :: number] = bytes(len(range(number * number, limit, number)))
    return sum(sieve)


class PrimeExecutor(Executor):
    """An executor that runs each task on a thread, so it can still handle kills and messages."""

    def __init__(self) -> None:
        self.stops: dict[str, threading.Event] = {}
        self.threads: list[threading.Thread] = []
        self.done = 0

    def launch_task(self, driver: ExecutorDriver, task: TaskInfo) -> None:
        stop = self.stops[task.task_id.value] = threading.Event()
        thread = threading.Thread(target=self.work, args=(driver, task, stop))
        self.threads.append(thread)
        thread.start()

    def work(self, driver: ExecutorDriver, task: TaskInfo, stop: threading.Event) -> None:
        driver.send_status(mesos_py.task_status(task, mesos_py.TASK_RUNNING))
        limit = json.loads(task.data)
        driver.send_framework_message(f"counting the primes below {limit:,}".encode())
        count = primes_below(limit, stop)
        if count is None:
            end = mesos_py.task_status(task, mesos_py.TASK_KILLED)
        else:
            response = json.dumps({"below": limit, "primes": count}).encode()
            end = mesos_py.task_status(task, mesos_py.TASK_FINISHED, data=response)
        self.done += 1
        driver.send_status(end)

    def kill_task(self, driver: ExecutorDriver, task_id: str, grace_s: float | None) -> None:
        if task_id in self.stops:
            self.stops[task_id].set()

    def framework_message(self, driver: ExecutorDriver, data: bytes) -> None:
        if data == b"how many?":
            driver.send_framework_message(f"has done {self.done} tasks".encode())

    def shutdown(self, driver: ExecutorDriver) -> None:
        for stop in self.stops.values():
            stop.set()
        for thread in self.threads:
            thread.join()


# --- Scheduler -----------------------------------------------------------------------------------


class PrimeScheduler(Scheduler):
    """A scheduler that runs one task per number and one executor per agent."""

    def __init__(self, numbers: Sequence[int]) -> None:
        self.waiting = list(numbers)
        # The input number and agent ID of each running task, by task ID.
        self.running: dict[str, tuple[int, str]] = {}
        self.failures = dict.fromkeys(numbers, 0)
        self.answers: dict[int, int] = {}
        # Executor IDs by agent, and the agents that have not yet reported their task count.
        self.executors: dict[str, str] = {}
        self.unanswered: set[str] = set()

    def resource_offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        for offer in offers:
            driver.launch_tasks(offer, self.tasks_for(offer))
        driver.set_needs_offers(bool(self.waiting))

    def tasks_for(self, offer: Offer) -> list[TaskInfo]:
        """Create tasks for an offer, limited to half of the work so that it is spread out."""
        room = mesos_py.Room(offer)
        # The executor's resources are charged once, with its first task on the agent.
        if offer.agent_id.value not in self.executors and not room.take(EXECUTOR_NEEDS):
            return []
        tasks: list[TaskInfo] = []
        while self.waiting and len(tasks) < len(NUMBERS) // 2 and room.take(TASK_NEEDS):
            tasks.append(self.task(self.waiting.pop(0), offer))
        return tasks

    def task(self, number: int, offer: Offer) -> TaskInfo:
        task_id = f"primes-{number}-{uuid4().hex[:8]}"
        self.running[task_id] = number, offer.agent_id.value
        self.executors[offer.agent_id.value] = f"primes-on-{offer.agent_id.value}"
        executor = mesos_py.custom_executor(
            self.executors[offer.agent_id.value],
            [sys.executable, __file__, "executor"],
            cpus=None,
            mem=None,
            resources=EXECUTOR_NEEDS,
            env={"PYTHONPATH": os.pathsep.join(path for path in sys.path if path)},
        )
        data = json.dumps(number).encode()
        return mesos_py.executor_task(
            task_id, task_id, offer, executor, data=data, resources=TASK_NEEDS
        )

    def status_update(self, driver: SchedulerDriver, status: TaskStatus) -> None:
        if status.task_id.value not in self.running or not mesos_py.has_ended(status):
            return
        number, agent_id = self.running.pop(status.task_id.value)
        if status.state == mesos_py.TASK_FINISHED:
            self.answers[number] = json.loads(status.data)["primes"]
        else:
            print(f"{status.task_id.value}: {mesos_py.short_name(status.state)}: {status.message}")
            if retry := POLICY.after(status, self.failures[number]):
                self.failures[number] = retry.failures
                driver.call_later(retry.delay_s, self.requeue, driver, number)
            else:
                driver.stop()
            if not mesos_py.is_fault(status):
                # The agent and its executor may be gone, so leave them out of the final query
                # below.
                self.executors.pop(agent_id, None)
        if len(self.answers) == len(self.failures):
            self.unanswered = set(self.executors)
            for agent_id, executor_id in self.executors.items():
                driver.send_framework_message(executor_id, agent_id, b"how many?")
            if not self.unanswered:
                driver.stop()

    def requeue(self, driver: SchedulerDriver, number: int) -> None:
        self.waiting.append(number)
        driver.set_needs_offers(True)

    def framework_message(
        self, driver: SchedulerDriver, agent_id: str, executor_id: str, data: bytes
    ) -> None:
        print(f"{executor_id}: {data.decode()}")
        if data.startswith(b"has done"):
            self.unanswered.discard(agent_id)
            if not self.unanswered:
                driver.stop()

    def reregistered(self, driver: SchedulerDriver, master_info: MasterInfo) -> None:
        driver.reconcile_tasks(self.running, until_answered=True)
        # Framework messages are not delivered reliably, so ask again.
        for agent_id in self.unanswered:
            driver.send_framework_message(self.executors[agent_id], agent_id, b"how many?")

    def executor_lost(
        self, driver: SchedulerDriver, agent_id: str, executor_id: str, status: int
    ) -> None:
        # Status updates report the lost tasks. Stop waiting for this executor's reply.
        print(f"{executor_id}: exited with wait status {status}")
        self.executors.pop(agent_id, None)
        was_asked = bool(self.unanswered)
        self.unanswered.discard(agent_id)
        if was_asked and not self.unanswered:
            driver.stop()


def main() -> None:
    """Run the scheduler, or the executor if the only argument is `executor`."""
    if sys.argv[1:] == ["executor"]:
        ExecutorDriver(PrimeExecutor()).run()
        return
    scheduler = PrimeScheduler(NUMBERS)
    framework = FrameworkInfo(name="primes")
    SchedulerDriver(scheduler, framework, connect_timeout_s=10, election_timeout_s=120).run()
    for number, count in sorted(scheduler.answers.items()):
        print(f"{count:,} primes below {number:,}")
    if len(scheduler.answers) < len(NUMBERS):
        sys.exit(f"only {len(scheduler.answers)} of {len(NUMBERS)} tasks finished")


if __name__ == "__main__":
    main()
