"""Random runs of the agent core.

For any order of events, every launched task terminates exactly once, with its updates in order and
not before its processes are gone, and no state is left at the end.
"""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    Bundle,
    MultipleResults,
    RuleBasedStateMachine,
    initialize,
    invariant,
    multiple,
    rule,
    run_state_machine_as_test,
)

from agent.core.state.check_state import Outcome
from agent.core.state.effects import (
    KillContainer,
    LaunchContainer,
    SendExecutor,
    SendMaster,
    Signal,
    StartProbe,
    StopProbe,
)
from mesos_py.builders.tasks import health_tcp
from mesos_py.model.task_states import is_terminal
from mesos_py.v1 import agent_pb2, executor_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import (
    CAPABILITY,
    AgentWorld,
    command,
    executor_info,
    for_executor,
    framework_info,
    status,
)

# "d" is the default executor for groups.
EXECUTORS = st.sampled_from(["x", "y", "d"])
# Checks that apply only in some states. The runs must reach each of them.
CHECKS = (
    *("probe started", "probe ended", "container killed", "launch repeated", "update sent"),
    *("executor subscribed", "executor reported", "refused task in a registration"),
    "task lends",
)


def described(executor_id: str) -> pb.ExecutorInfo:
    info = executor_info(executor_id)
    if executor_id == "d":
        info.type = pb.ExecutorInfo.DEFAULT
        info.ClearField("command")
    return info


class AgentRuns(RuleBasedStateMachine):
    tasks = Bundle("tasks")
    executors = Bundle("executors")

    def __init__(self, reached: Counter[str]) -> None:
        super().__init__()
        self.reached = reached
        self.world = AgentWorld(executor_registration_timeout_s=30, default_executor=("own",))
        self.world.framework = framework_info(CAPABILITY.TASK_KILLING_STATE)
        self.connected = True
        self.numbers = iter(range(1, 1_000_000))
        # Container states by ID: "asked" or "running". Exited containers are removed.
        self.containers: dict[str, str] = {}
        self.launched: list[str] = []
        self.owner: dict[str, str] = {}
        self.ordered: set[str] = set()
        # Per task: UUIDs in the order of first sending, and the acknowledged ones.
        self.sent: dict[str, list[bytes]] = {}
        self.state_of: dict[bytes, pb.TaskState.ValueType] = {}
        self.acknowledged: set[bytes] = set()
        # Task IDs held by each custom executor.
        self.held: dict[str, set[str]] = {}
        self.subscribed: set[str] = set()
        # Probes in flight: their numbers by container and kind.
        self.probes: dict[tuple[str, str], int] = {}

    # ---- Helpers ---------------------------------------------------------------------

    def look(self) -> None:
        """Process the effects as the master, executors and containers would."""
        self.world.collect()
        effects, self.world.effects = self.world.effects, []
        for effect in effects:
            if isinstance(effect, LaunchContainer):
                spec = effect.spec
                assert spec.container_id not in self.containers
                self.containers[spec.container_id] = "asked"
                self.owner[spec.container_id] = spec.executor_id
                self.launched.append(spec.executor_id)
            elif isinstance(effect, KillContainer):
                self._killed(effect)
            elif isinstance(effect, SendMaster) and effect.call.type == agent_pb2.Call.UPDATE:
                self._told(effect.call.update)
            elif isinstance(effect, SendExecutor):
                self._executor_told(effect.key[1], effect.event)
            elif isinstance(effect, StartProbe):
                key = (effect.container_id, effect.kind)
                assert key not in self.probes, "a second probe beside the first"
                assert self.containers[effect.container_id] == "running"
                self.probes[key] = effect.number
                self.reached["probe started"] += 1
            elif isinstance(effect, StopProbe):
                del self.probes[effect.container_id, effect.kind]

    def _killed(self, effect: KillContainer) -> None:
        assert effect.container_id in self.containers, "a signal for what is gone"
        self.reached["container killed"] += 1
        if effect.signal is Signal.KILL and self.containers[effect.container_id] == "running":
            self.containers[effect.container_id] = "dying"

    def _told(self, update: agent_pb2.Call.Update) -> None:
        assert self.connected
        task_id, uuid = update.status.task_id.value, update.status.uuid
        sent = self.sent.setdefault(task_id, [])
        if uuid not in self.state_of:
            # Only the first update is in flight, so all earlier ones were acknowledged.
            assert set(sent) <= self.acknowledged
            assert not any(is_terminal(self.state_of[each]) for each in sent)
            sent.append(uuid)
            self.state_of[uuid] = update.status.state
            self.reached["update sent"] += 1
        if is_terminal(update.latest_state):
            running = {self.owner[each] for each in self.containers}
            assert task_id not in running, "an end before its processes are gone"

    def _executor_told(self, executor_id: str, event: executor_pb2.Event) -> None:
        if event.type == executor_pb2.Event.LAUNCH and executor_id in self.subscribed:
            self.held.setdefault(executor_id, set()).add(event.launch.task.task_id.value)
        if event.type == executor_pb2.Event.LAUNCH_GROUP and executor_id in self.subscribed:
            group = event.launch_group.task_group.tasks
            self.held.setdefault(executor_id, set()).update(each.task_id.value for each in group)

    # ---- What may happen ----------------------------------------------------------------

    @initialize(target=tasks, stages=st.sets(st.sampled_from(["probed", "subscribed", "refused"])))
    def start_busy(self, stages):
        """Begin in states that take several steps in a fixed order, which chance seldom finds."""
        for stage in sorted(stages):
            if stage == "probed":
                self.run_checked(failures=3, delay_s=0)
                self._start_all()
                self.time_passes(3)
            elif stage == "subscribed":
                task_id = self.run_in_executor("x")
                self._start_all()
                self.executor_subscribes("x")
                self._report("x", task_id, pb.TASK_RUNNING)
            else:
                # An executor that is shutting down takes no task, so the agent keeps no record.
                self.run_in_executor("y")
                self._start_all()
                self.shut_down_executor("y")
                self.run_in_executor("y")
        return multiple(*sorted(self.ordered))

    @rule(target=tasks, grace_s=st.sampled_from([None, 0, 2]))
    def run_command(self, grace_s):
        task_id = f"t{next(self.numbers)}"
        if self.connected:
            self.ordered.add(task_id)
            self.world.run(command(task_id, grace_s=grace_s))
            self.look()
        return task_id

    @rule(target=tasks, failures=st.sampled_from([1, 3]), delay_s=st.sampled_from([0, 5]))
    def run_checked(self, failures, delay_s):
        task_id = f"t{next(self.numbers)}"
        if self.connected:
            self.ordered.add(task_id)
            health = health_tcp(80, delay_s=delay_s, interval_s=2, timeout_s=4, failures=failures)
            check = pb.CheckInfo(type=pb.CheckInfo.TCP, tcp=pb.CheckInfo.Tcp(port=81))
            self.world.run(command(task_id, health_check=health, check=check))
            self.look()
        return task_id

    @rule(data=st.data(), good=st.sampled_from([True, False, None]), late=st.booleans())
    def probe_ends(self, data, good, late):
        if self.probes:
            (container, kind), number = data.draw(st.sampled_from(sorted(self.probes.items())))
            if not late:
                del self.probes[container, kind]
            outcome = Outcome(good, None if good is None else int(good), "why")
            now = self.world.clock.now()
            self.world.core.on_probe_ended(container, kind, number - late, outcome, now)
            self.reached["probe ended"] += 1
            self.look()

    @rule(seconds=st.sampled_from([2, 100]))
    def agent_stands_still(self, seconds):
        self.world.clock.advance(seconds)
        self.world.core.on_time(self.world.clock.now())
        self.look()

    @rule(target=tasks, executor=st.sampled_from(["x", "y"]))
    def run_in_executor(self, executor):
        task_id = f"t{next(self.numbers)}"
        if self.connected:
            self.ordered.add(task_id)
            self.world.run(for_executor(task_id, executor_info(executor)))
            self.look()
        return task_id

    @rule(target=tasks, executor=EXECUTORS, size=st.sampled_from([1, 2, 3]), checked=st.booleans())
    def run_group(self, executor: str, size: int, checked: bool) -> MultipleResults[str]:
        ids = [f"t{next(self.numbers)}" for _ in range(size)]
        if self.connected:
            self.ordered.update(ids)
            health = health_tcp(80, delay_s=0, interval_s=2, failures=1) if checked else None
            infos = [for_executor(each, described(executor), health_check=health) for each in ids]
            self.world.run_group(*infos, new=[executor])
            self.look()
        return multiple(*ids)

    @rule(task_id=tasks)
    def run_again(self, task_id):
        """Repeat a launch request."""
        if self.connected and task_id in self.ordered and not self._forgotten(task_id):
            before = list(self.launched)
            self.world.run(command(task_id))
            self.look()
            assert self.launched == before
            self.reached["launch repeated"] += 1

    def _forgotten(self, task_id: str) -> bool:
        return any(
            is_terminal(self.state_of[uuid]) and uuid in self.acknowledged
            for uuid in self.sent.get(task_id, ())
        )

    @rule(task_id=tasks, grace_s=st.sampled_from([None, 0, 1, 10]))
    def kill(self, task_id, grace_s):
        # A master never kills a task after forwarding the acknowledgement of its terminal update.
        if self.connected and task_id in self.ordered and not self._forgotten(task_id):
            self.world.kill(task_id, grace_s)
            self.look()

    @rule(task_id=tasks, seconds=st.sampled_from([0, 2, 100]))
    def pause(self, task_id, seconds):
        if self.connected:
            self.world.pause(task_id, seconds)
            self.look()

    @rule()
    def scheduler_subscribes_anew(self):
        if self.connected:
            effects = self.world.scheduler_resubscribed()
            sent = [
                each.call.update.status.uuid for each in effects if isinstance(each, SendMaster)
            ]
            self.look()
            updates = self.world.core.state.updates
            heads = [head.uuid for key in updates if (head := updates.head(key)) is not None]
            assert sent == heads

    @rule(executor=EXECUTORS)
    def shut_down_executor(self, executor):
        if self.connected:
            self.world.shut_down_executor(executor)
            self.look()

    @rule(data=st.data())
    def container_starts(self, data):
        if asked := [cid for cid, state in self.containers.items() if state == "asked"]:
            self._start(data.draw(st.sampled_from(asked)))

    def _start(self, cid: str) -> None:
        self.containers[cid] = "running"
        self.world.core.on_container_started(cid, 10, self.world.clock.now())
        self.look()

    def _start_all(self) -> None:
        for cid in [cid for cid, state in self.containers.items() if state == "asked"]:
            self._start(cid)

    @rule(data=st.data())
    def container_fails(self, data):
        if asked := [cid for cid, state in self.containers.items() if state == "asked"]:
            cid = data.draw(st.sampled_from(asked))
            self._gone(cid)
            self.world.core.on_container_failed(cid, "why", self.world.clock.now())
            self.look()

    @rule(data=st.data(), code=st.sampled_from([0, 9, 256, None]))
    def container_ends(self, data, code):
        if up := [cid for cid, state in self.containers.items() if state != "asked"]:
            self._end(data.draw(st.sampled_from(up)), code)

    def _end(self, cid: str, code: int | None) -> None:
        from agent.core.state.records import Exit

        self._gone(cid)
        self.world.core.on_container_ended(cid, Exit(code, "lost"), self.world.clock.now())
        self.look()

    def _gone(self, cid: str) -> None:
        del self.containers[cid]
        executor = self.owner[cid]
        self.subscribed.discard(executor)
        self.held.pop(executor, None)

    @rule(executor=EXECUTORS)
    def executor_subscribes(self, executor):
        running = [cid for cid, state in self.containers.items() if state == "running"]
        if any(self.owner[cid] == executor for cid in running):
            self.subscribed.add(executor)
            unacknowledged = [for_executor(each) for each in self.held.get(executor, ())]
            assert self.world.subscribe(executor, unacknowledged_tasks=unacknowledged) is None
            self.reached["executor subscribed"] += 1
            self.look()

    @rule(executor=EXECUTORS)
    def executor_loses_its_stream(self, executor):
        if executor in self.subscribed:
            self.subscribed.discard(executor)
            self.world.core.on_executor_disconnected(("F1", executor), self.world.clock.now())
            self.look()

    @rule(
        data=st.data(),
        state=st.sampled_from([pb.TASK_RUNNING, pb.TASK_FINISHED, pb.TASK_FAILED]),
        twice=st.booleans(),
    )
    def executor_reports(self, data, state, twice):
        held = [(each, task) for each in self.subscribed for task in self.held.get(each, ())]
        if held:
            self._report(*data.draw(st.sampled_from(sorted(held))), state, twice)

    def _report(self, executor, task_id, state, twice=False):
        uuid = (10**9 + next(self.numbers)).to_bytes(16, "big")
        for _ in range(1 + twice):
            assert self.world.report(executor, status(task_id, state, uuid)) is None
        self.reached["executor reported"] += 1
        self.look()

    @rule(data=st.data())
    def acknowledge(self, data):
        """Acknowledge any sent update, in any order and possibly twice."""
        if self.connected and self.state_of:
            task_id = data.draw(st.sampled_from(sorted(self.sent)))
            uuid = data.draw(st.sampled_from(self.sent[task_id]))
            self._acknowledge(task_id, uuid)

    def _acknowledge(self, task_id: str, uuid: bytes) -> None:
        self.acknowledged.add(uuid)
        self.world.acknowledge(task_id, uuid)
        self.look()

    @rule(seconds=st.sampled_from([0.5, 3, 15, 60]))
    def time_passes(self, seconds):
        self.world.advance(seconds)
        self.look()

    @rule()
    def link_breaks(self):
        self.connected = False
        self.world.core.on_disconnected()
        self.look()

    @rule()
    def registers_again(self):
        call = self.world.core.register_call("v", 1).register
        named = {task.task_id.value for task in call.tasks}
        unsettled = {task_id for task_id in self.ordered if not self._forgotten(task_id)}
        self.connected = True
        self.world.register()
        self.look()
        assert unsettled <= named
        for task_id in unsettled:
            if ("F1", task_id) not in self.world.core.state.tasks:
                assert ("F1", task_id) in self.world.core.state.updates
                self.reached["refused task in a registration"] += 1

    # ---- What must hold ------------------------------------------------------------------

    @invariant()
    def every_container_is_known_and_no_other(self):
        assert set(self.world.core.state.containers) == set(self.containers)

    @invariant()
    def no_task_is_lost(self):
        state = self.world.core.state
        for task_id in self.ordered:
            key = ("F1", task_id)
            assert key in state.tasks or key in state.updates or self._forgotten(task_id), task_id

    @invariant()
    def a_group_is_with_its_executor_or_not(self):
        delivered: dict[str, set[bool]] = {}
        for executor in self.world.core.state.executors.values():
            for task in executor.tasks.values():
                if task.group:
                    delivered.setdefault(task.group, set()).add(task.delivered)
        assert all(len(each) == 1 for each in delivered.values())

    @invariant()
    def no_loan_outlasts_its_time(self):
        for task in self.world.core.state.tasks.values():
            if task.is_lending:
                self.reached["task lends"] += 1
                assert self.world.clock.monotonic_s < task.loans.until_s

    @invariant()
    def only_what_runs_is_probed(self):
        assert {container for container, _ in self.probes} <= set(self.containers)

    def teardown(self):
        """Terminate everything and check that no state is left."""
        if not self.connected:
            self.registers_again()
        self.world.core.on_stop(self.world.clock.now())
        self.look()
        while self.containers:
            cid = next(iter(self.containers))
            if self.containers[cid] == "asked":
                self._gone(cid)
                self.world.core.on_container_failed(cid, "stopped", self.world.clock.now())
                self.look()
            else:
                self._end(cid, 9)
        for _ in range(50):
            pending = [
                (task_id, uuid)
                for task_id, sent in self.sent.items()
                for uuid in sent
                if uuid not in self.acknowledged
            ]
            for task_id, uuid in pending:
                self._acknowledge(task_id, uuid)
            # An update acknowledged out of turn, while another was in flight, is sent again.
            self.world.advance(700)
            self.look()
            for task_id in list(self.sent):
                head = self.world.core.state.updates.head(("F1", task_id))
                if head is not None:
                    self._acknowledge(task_id, head.uuid)
        state = self.world.core.state
        assert not state.tasks
        assert not state.containers
        assert not state.executors
        assert not len(state.updates)
        assert state.stopped
        for task_id in self.ordered:
            ends = [uuid for uuid in self.sent[task_id] if is_terminal(self.state_of[uuid])]
            assert len(ends) == 1, task_id
        assert self.world.core.next_deadline_s() is None


@pytest.mark.long
def test_random_events_end_each_task_once_and_reach_every_check():
    reached = Counter()
    # Enough examples to reach the rarest check in every profile.
    enough = settings(max_examples=max(100, settings().max_examples), stateful_step_count=50)
    run_state_machine_as_test(
        lambda: AgentRuns(reached), settings=settings(enough, derandomize=True)
    )
    assert [check for check in CHECKS if not reached[check]] == []
