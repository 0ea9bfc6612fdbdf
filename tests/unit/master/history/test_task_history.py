"""The history of a master core under a manual clock, with real files."""

import contextlib
import math
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from master.history import catch_up, queries, recorder, store
from master.history.reader import HistoryReader
from master.history.service import TaskHistory
from master.history.store import Limits
from mesos_py.base import history_file
from mesos_py.errors import Conflict, InvalidValue, Unavailable
from mesos_py.model.task_units import UnitLabels
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import UNRESTRICTED
from mesos_py.v1 import history_pb2 as hist
from mesos_py.v1 import types_pb2 as pb
from tests.kit.denials import denying
from tests.kit.master.operators import Operator
from tests.kit.master.secured import SecuredWorld

pytestmark = pytest.mark.long

HOUR = 3600
LIMITS = Limits(1 << 70, 1000 * HOUR)
FIXTURES = Path(__file__).parents[3] / "fixtures"


class Leader:
    """A leader term with one agent, whose history is `page`."""

    def __init__(self, directory, limits, epoch, page, has_history):
        self.world, self.page, self.queries = SecuredWorld(epoch=epoch), page, []
        self.wait((epoch - 1) * 10)
        self.counters = self.world.cluster.counters
        self.history = TaskHistory(directory, limits, self.fetch)
        self.recorder = self.history.record(self.world.cluster, self.world.clock)
        self.reader = HistoryReader(self.recorder)
        self.agent = self.world.agent("a", "cpus:8;mem:8192;gpus:2")
        self.world.stored()
        self.agent.take_registration()
        self.agent.register(has_history=has_history)
        self.closed = False

    async def fetch(self, agent, query):
        self.queries.append(query)
        if self.page is None:
            raise Unavailable("no route")
        return self.page

    async def close(self):
        if not self.closed:
            self.closed = True
            await self.history.close()

    def wait(self, hours):
        self.world.clock.wall_s += hours * HOUR

    def framework(self, principal="ann"):
        gpus = pb.FrameworkInfo.Capability(type=pb.FrameworkInfo.Capability.GPU_RESOURCES)
        made = self.world.login(principal).framework(capabilities=[gpus])
        self.world.login("admin")
        return made

    def run(self, framework, task, hours=1, **status):
        task = self.world.task(task) if isinstance(task, str) else task
        framework.launch(framework.offers()[0], task)
        self.wait(hours)
        self.finish(framework, task.task_id.value, **status)

    def finish(self, framework, task_id, **status):
        uuid = self.agent.report(task_id, pb.TASK_FINISHED, framework, **status)
        framework.acknowledge(self.agent, task_id, uuid)

    async def settle(self):
        await self.recorder.flush()
        await self.recorder.catch_up.idle.wait()

    async def tasks(self, principal="admin", **query):
        await self.settle()
        return await self.reader.tasks(hist.TaskQuery(**query), self.world.caller(principal))

    async def ids(self, principal="admin", **query):
        return [each.task.task_id.value for each in (await self.tasks(principal, **query)).records]

    async def gaps(self, **query):
        return "; ".join((await self.tasks(**query)).coverage.gaps)

    async def usage(self, principal="admin", **query):
        await self.settle()
        return await self.reader.usage(hist.UsageQuery(**query), self.world.caller(principal))

    async def cpu_hours(self, principal="admin", **query):
        report = await self.usage(principal, by="user", **query)
        return {each.name: (each.tasks, round(each.cpu_hours, 2)) for each in report.rows}


@pytest.fixture
async def lead(tmp_path, monkeypatch):
    """Return a function that ends the current term and starts another on the same directory."""
    monkeypatch.setattr(catch_up, "PAUSE_S", 0)
    monkeypatch.setattr(recorder, "FLUSH_S", None)
    monkeypatch.setattr("master.history.reader.FLUSH_TIMEOUT_S", None)
    leaders = []

    async def start(epoch=1, limits=LIMITS, page=None, has_history=False):
        if leaders:
            await leaders[-1].close()
        leaders.append(Leader(tmp_path, limits, epoch, page, has_history or page is not None))
        await leaders[-1].settle()
        return leaders[-1]

    yield start
    await leaders[-1].close()


async def test_history_keeps_each_launch_of_a_reused_id_across_a_restart(lead):
    m = await lead()
    framework = m.framework()
    m.run(framework, "t", message="first")
    m.run(framework, "t", message="second")
    found = await (await lead(2)).tasks()
    assert [each.task.statuses[-1].message for each in found.records] == ["second", "first"]
    assert found.coverage == hist.Coverage()


def outside(user, began_s, hours, gpus=1):
    ended_s, seconds = began_s + hours * HOUR, gpus * hours * HOUR
    return hist.OutsideUse(user=user, began_time=began_s, ended_time=ended_s, gpu_seconds=seconds)


async def outside_hours(m, principal="admin", **query):
    report = await m.usage(principal, **{"by": "user"} | query)
    return {each.name: round(each.outside_gpu_hours, 6) for each in report.rows}


async def test_outside_use_counts_once_whichever_way_and_order_its_versions_arrive(lead):
    m = await lead()
    began_s = m.world.clock.wall_s
    m.wait(2)
    for hours in (0.25, 0.5, 0.5005):
        m.recorder.add_outside_use(outside("carol", began_s, hours, gpus=2))
        assert await outside_hours(m) == {"carol": 2 * hours}
    copied = outside("carol", began_s, 0.25, gpus=2), outside("dave", began_s, 1, gpus=0.5)
    m = await lead(2, page=hist.AgentPage(records=[{"outside": each} for each in copied]))
    assert await outside_hours(m) == {"carol": 1.001, "dave": 0.5}
    assert await outside_hours(m, until=began_s + HOUR / 2) == {"carol": 1, "dave": 0.25}
    assert await m.ids() == []


async def test_outside_use_joins_its_users_row_and_has_the_visibility_of_that_users_tasks(lead):
    m = await lead()
    for user in ("nobody", "carol"):
        m.recorder.add_outside_use(outside(user, m.world.clock.wall_s, 1))
    m.run(m.framework(), "t")
    row = (await m.usage(by="user")).rows[1]
    assert (row.name, row.tasks, row.gpu_hours, row.outside_gpu_hours) == ("nobody", 1, 0, 1)
    assert await outside_hours(m, "ann") == {"nobody": 1}
    by_role = await outside_hours(m, by="role")
    assert {k for k, hours in by_role.items() if hours} == {"carol (outside)", "nobody (outside)"}


@pytest.mark.parametrize(
    "fields", [{"gpu_seconds": math.nan}, {"ended_time": 1}, {"user": ""}, {"user": "a\x1b"}]
)
async def test_invalid_outside_use_is_dropped(lead, fields):
    m = await lead()
    use = outside("carol", m.world.clock.wall_s - HOUR, 1)
    for name, value in fields.items():
        setattr(use, name, value)
    m.recorder.add_outside_use(use)
    assert (await outside_hours(m), m.counters["history_records_dropped"]) == ({}, 1)


async def test_search_prefers_ids_to_names_and_names_to_prefixes(lead):
    m = await lead()
    framework = m.framework()
    for task_id, name in (("ab", "x"), ("abc", "ab"), ("x1", "y")):
        task = m.world.task(task_id)
        task.name = name
        m.run(framework, task)
    found = [await m.ids(search=text) for text in ("ab", "x", "a", "%")]
    assert found == [["ab"], ["ab"], ["abc", "ab"], []]


async def test_pages_list_tasks_with_equal_end_times_once_each(lead):
    m = await lead()
    framework = m.framework()
    framework.start(*"abc")
    for task_id in "abc":
        m.finish(framework, task_id)
    first = await m.tasks(limit=2)
    assert [each.task.name for each in first.records] == ["c", "b"]
    assert await m.ids(limit=2, page=first.next_page) == ["a"]


async def test_task_filters_select_only_matching_tasks(lead):
    m = await lead()
    m.run(framework := m.framework(), "t")
    now_s = m.world.clock.wall_s
    for name, right, wrong in (
        ("framework", "f", "g"),
        ("framework_id", framework.id, "f"),
        ("agent_id", m.agent.id, "b"),
        ("role", "*", "ads"),
        ("states", [pb.TASK_FINISHED], [pb.TASK_FAILED]),
        ("since", now_s, now_s + 1),
    ):
        assert (await m.ids(**{name: right}), await m.ids(**{name: wrong})) == (["t"], [])


async def test_invalid_queries_name_the_field(lead):
    m = await lead()
    for call, name, value in (
        (m.tasks, "since", math.nan),
        (m.tasks, "limit", 1001),
        (m.tasks, "page", "zz"),
        (m.usage, "by", "role; --"),
        (m.usage, "since", 1e12),
        (m.usage, "until", -1),
    ):
        with pytest.raises(InvalidValue, match=f"^{name}: "):
            await call(**{name: value})


async def test_usage_counts_running_tasks_and_clips_to_the_window(lead):
    m = await lead()
    framework, began_s = m.framework(), m.world.clock.wall_s
    m.run(framework, "ended", hours=2)
    framework.start("running", text="cpus:2;mem:2048;gpus:1")
    m.wait(3)
    [row] = (await m.usage(since=began_s + HOUR, until=began_s + 4 * HOUR)).rows
    found = (row.tasks, row.cpu_hours, row.mem_gb_hours, row.gpu_hours)
    assert found == pytest.approx((2, 5, 4 + 1 / 32, 2), abs=0.01)


@pytest.mark.parametrize("is_acknowledged", [True, False])
async def test_usage_reports_the_hours_of_preempted_batch_tasks_as_lost(lead, is_acknowledged):
    m = await lead()
    framework, began_s = m.framework(), m.world.clock.wall_s
    service = m.world.task("service")
    UnitLabels(service="web").add_to(service)
    preempted = m.world.task("preempted", text="cpus:2;mem:2048;gpus:1")
    framework.launch(framework.offers()[0], preempted, service, m.world.task("killed"))
    m.wait(3)
    cause = {"reason": pb.TaskStatus.REASON_CONTAINER_PREEMPTED}
    for task_id, status in (("preempted", cause), ("service", cause), ("killed", {})):
        uuid = m.agent.report(task_id, pb.TASK_KILLED, framework, **status)
        if is_acknowledged:
            framework.acknowledge(m.agent, task_id, uuid)
    [row] = (await m.usage(since=began_s + HOUR)).rows
    found = row.preempted_tasks, row.lost_cpu_hours, row.lost_mem_gb_hours, row.lost_gpu_hours
    assert (row.cpu_hours, *found) == pytest.approx((8, 1, 4, 4, 2), abs=0.01)


@pytest.mark.parametrize("has_ended", [True, False])
async def test_usage_does_not_bill_the_cpus_of_a_paused_task(lead, has_ended):
    m = await lead()
    (framework := m.framework()).start("t", text="cpus:2;mem:1024")
    task = m.agent.task("t", framework, pb.TASK_RUNNING, "cpus:2;mem:1024")
    task.pause.total_seconds = HOUR
    m.wait(4)
    m.agent.register([task])
    if has_ended:
        m.finish(framework, "t")
        assert (await m.tasks()).records[0].task.pause.total_seconds == HOUR
    [row] = (await m.usage()).rows
    found = row.cpu_hours, row.mem_gb_hours, row.paused_hours, row.paused_cpu_hours
    assert found == pytest.approx((6, 4, 1, 2), abs=0.01)


async def test_usage_reports_busy_gpu_hours_only_for_measured_tasks(lead):
    m = await lead()
    (framework := m.framework()).start("measured", "unknown", text="cpus:1;gpus:1")
    m.wait(4)
    m.finish(framework, "unknown")
    assert not (await m.usage()).rows[0].HasField("busy_gpu_hours")
    used = {"gpu_measured_seconds": 3 * HOUR, "gpu_busy_seconds": HOUR}
    m.agent.report("measured", pb.TASK_FINISHED, framework, total_usage=used)
    [row] = (await m.usage()).rows
    found = row.gpu_hours, row.measured_gpu_hours, row.busy_gpu_hours
    assert found == pytest.approx((8, 3, 1), abs=0.01)


async def test_usage_counts_the_measured_gpu_time_of_a_running_task(lead):
    m = await lead()
    (framework := m.framework()).start("shell", "unknown", text="cpus:1;gpus:1")
    m.wait(10)

    async def measure():
        used = pb.TotalUsage(gpu_measured_seconds=9 * HOUR, gpu_busy_seconds=HOUR)
        return {(framework.id, "shell"): used}

    [row] = (await m.reader.usage(hist.UsageQuery(), UNRESTRICTED, measure)).rows
    found = row.gpu_hours, row.measured_gpu_hours, row.busy_gpu_hours
    assert found == pytest.approx((20, 9, 1), abs=0.01)


async def test_usage_splits_tasks_among_periods_and_counts_each_once_in_the_total(lead):
    m = await lead()
    framework, start_s = m.framework(), m.world.clock.wall_s
    used = {"gpu_measured_seconds": 5 * HOUR, "gpu_busy_seconds": HOUR}
    framework.start("ended", text="cpus:1;gpus:1")
    m.wait(5)
    m.finish(framework, "ended", total_usage=used)
    m.wait(4)
    framework.start("running", text="cpus:1;gpus:1")
    m.wait(3)
    starts = [start_s + hours * HOUR for hours in (1, 2, 6, 8, 10, 99)]
    report = await m.usage(since=starts[0], period_starts=starts)
    found = [
        [(row.tasks, round(row.gpu_hours, 2), round(row.busy_gpu_hours, 2)) for row in period.rows]
        for period in report.periods
    ]
    assert found == [[(1, 1, 0.2)], [(1, 3, 0.6)], [], [(1, 1, 0)], [(1, 2, 0)]]
    [total], whole = report.rows, await m.usage(since=starts[0])
    assert (total.tasks, len(whole.periods)) == (2, 0)
    for field, value in whole.rows[0].ListFields()[1:]:
        assert getattr(total, field.name) == pytest.approx(value)


@pytest.mark.parametrize("starts", [[1], [0, 0], [0, 5, 4], [0, math.nan], range(1001)])
async def test_usage_refuses_periods_that_do_not_divide_the_window(lead, starts):
    with pytest.raises(InvalidValue, match="period_starts"):
        await (await lead()).usage(period_starts=starts)


async def test_usage_stops_when_a_task_ends_not_when_it_is_acknowledged(lead):
    m = await lead()
    (framework := m.framework()).start("t")
    m.wait(1)
    uuid = m.agent.report("t", pb.TASK_FINISHED, framework)
    m.wait(5)
    assert await m.cpu_hours() == {"nobody": (1, 1)}
    framework.acknowledge(m.agent, "t", uuid)
    assert await m.cpu_hours() == {"nobody": (1, 1)}


async def test_usage_charges_an_executor_once_including_its_idle_time(lead):
    m = await lead()
    framework = m.framework()
    for task_id in "ab":
        m.run(framework, m.world.custom_task(task_id))
    m.wait(2)
    assert await m.cpu_hours() == {"nobody": (2, 4)}
    m.agent.executor_exited("e1", framework)
    m.wait(2)
    assert (await m.cpu_hours(), await m.ids()) == ({"nobody": (2, 4)}, ["b", "a"])
    m.world.deny_all(Action.VIEW_EXECUTORS)
    assert await m.cpu_hours("ann") == {"nobody": (2, 2)}


@pytest.mark.parametrize("returns", [True, False])
async def test_unreachable_task_is_counted_once(lead, returns):
    m = await lead()
    (framework := m.framework()).start("t")
    timeout_s = m.world.cluster.options.agent_timeout_s
    m.wait(1 - timeout_s / HOUR)
    m.agent.disconnect()
    m.world.advance(timeout_s + 1)
    m.world.stored()
    m.wait(1)
    assert await m.cpu_hours() == {"nobody": (1, 1)}
    if returns:
        m.agent.register([m.agent.task("t", framework, pb.TASK_RUNNING)])
        m.world.stored()
        assert await m.cpu_hours() == {"nobody": (1, 2)}
        m.finish(framework, "t")
    else:
        Operator(m.world).mark_gone(m.agent)
        m.world.stored()
    assert (await m.cpu_hours(), await m.ids()) == ({"nobody": (1, 1 + returns)}, ["t"])


async def test_acls_follow_the_owner_at_launch_when_a_framework_id_is_reused(lead):
    m = await lead()
    m.run(first := m.framework("ann"), "t", hours=1)
    m = await lead()
    m.wait(5)
    m.run(second := m.framework("bob"), "t", hours=2)
    assert first.id == second.id
    for principal, user, hours in (("ann", "nobody", 1), ("bob", "daemon", 2)):
        assert await m.cpu_hours(principal) == {user: (1, hours)}
        task, _ = await m.reader.find(hist.TaskQuery(task_id="t"), m.world.caller(principal))
        assert task.user == user
    assert await m.ids(None) == []
    m.world.deny_all(Action.VIEW_FRAMEWORKS)
    assert await m.ids("ann") == []


@pytest.mark.parametrize(
    ("estimated", "longer_s", "hours"), [(False, HOUR, 2), (True, HOUR, 1), (False, -4, 1)]
)
async def test_agent_record_replaces_the_masters_unless_it_is_estimated_or_close(
    lead, estimated, longer_s, hours
):
    m = await lead()
    m.run(m.framework(), "t")
    [record] = (await m.tasks()).records
    record.estimated = estimated
    record.task.ended_time += longer_s
    cursor = hist.Cursor(file_id="f", sequence=7)
    m = await lead(3, page=hist.AgentPage(records=[record], next=cursor))
    m.agent.register(has_history=True)
    assert await m.cpu_hours() == {"nobody": (1, hours)}
    assert [each.after for each in m.queries] == [hist.Cursor(), cursor]
    found = (await m.tasks()).coverage
    assert not found.gaps
    assert "completed from the agents" in found.notes[0]


async def test_agent_that_does_not_answer_is_a_gap_until_a_retry_succeeds(lead):
    m = await lead(2, has_history=True)
    assert "have not supplied their history: a" in await m.gaps()
    m.page = hist.AgentPage()
    assert not await m.gaps()


@pytest.mark.parametrize(("epoch", "is_gap"), [(1, False), (2, True)])
async def test_agents_lost_records_are_a_gap_only_if_the_master_missed_them(lead, epoch, is_gap):
    m = await lead(epoch, page=hist.AgentPage(lost_until=100))
    assert ("no record" in await m.gaps()) == is_gap
    assert not await m.gaps(since=101)


async def test_invalid_agent_record_is_dropped_and_counted(lead):
    page = hist.AgentPage(records=[hist.Record(task=pb.Task(ended_time=math.nan))])
    m = await lead(2, page=page)
    assert (await m.ids(), m.counters["history_records_dropped"]) == ([], 1)


async def test_pruning_by_age_is_a_gap_only_for_windows_that_reach_it(lead):
    m = await lead(limits=Limits(1 << 30, 2 * HOUR))
    m.run(framework := m.framework(), "old")
    m.run(framework, "new", hours=3)
    assert await m.ids() == ["new"]
    assert "pruned" in (await m.usage()).coverage.gaps[0]
    assert not await m.gaps(since=m.world.clock.wall_s - HOUR)


async def test_pruning_by_size_keeps_the_newest_tasks(lead, monkeypatch):
    monkeypatch.setattr("master.history.store._PRUNE_ROWS", 2)
    m = await lead(limits=Limits(176 * 1024, LIMITS.max_age_s))
    framework = m.framework()
    for number in range(80):
        m.run(framework, str(number), message="x" * 100_000)
    kept = await m.ids()
    assert 5 < len(kept) < 30
    assert kept == [str(79 - each) for each in range(len(kept))]
    assert "pruned" in await m.gaps()


async def test_full_disk_queues_then_drops_records_and_recovers(lead, monkeypatch):
    m = await lead()
    framework = m.framework()
    monkeypatch.setattr(recorder, "MAX_PENDING", 1)
    with monkeypatch.context() as full:
        full.setattr(history_file, "RESERVED_BYTES", 1 << 70)
        m.run(framework, "queued")
        m.run(framework, "dropped")
        assert "cannot be written" in await m.gaps()
    assert m.counters["history_write_failures"] >= m.counters["history_records_dropped"] == 1
    m.page = hist.AgentPage()
    assert (await m.ids(), await m.gaps(), len(m.queries)) == (["queued"], "", 1)


@pytest.mark.parametrize("offset", [0, 16384])
async def test_corrupt_file_is_set_aside_and_refilled_from_agents(lead, tmp_path, offset):
    m = await lead()
    m.run(m.framework(), "t")
    page = hist.AgentPage(records=(await m.tasks()).records)
    await m.close()
    with (tmp_path / "history.sqlite").open("r+b") as file:
        file.seek(offset)
        file.write(b"\xff" * 4096)
    m = await lead(2, page=page)
    await m.settle()
    assert await m.ids() == ["t"]
    assert m.counters["history_write_failures"] == 1
    assert (tmp_path / "history.sqlite.corrupt").exists()


async def test_deleted_file_is_recreated_and_refilled_from_agents(lead, tmp_path):
    m = await lead()
    m.run(m.framework(), "t")
    m.page = hist.AgentPage(records=(await m.tasks()).records)
    (tmp_path / "history.sqlite").unlink()
    assert await m.ids() == ["t"]


async def test_unopenable_file_refuses_usage_until_it_is_fixed(lead, tmp_path):
    (tmp_path / "history.sqlite").mkdir()
    m = await lead()
    m.run(m.framework(), "t")
    with pytest.raises(Conflict, match="cannot be written"):
        await m.usage()
    (tmp_path / "history.sqlite").rmdir()
    assert await m.ids() == ["t"]


async def test_newer_format_is_left_unchanged_while_history_continues(lead, tmp_path):
    await (await lead()).close()
    path = tmp_path / "history.sqlite"
    with closing(sqlite3.connect(path)) as db:
        db.execute("PRAGMA user_version = 99")
    before = path.read_bytes()
    m = await lead(2)
    m.run(m.framework(), "t")
    assert (await m.ids(), path.read_bytes()) == (["t"], before)


async def test_format_1_fixture_opens(lead, tmp_path):
    shutil.copy(FIXTURES / "master-history-format-1.sqlite", tmp_path / "history.sqlite")
    m = await lead(3)
    assert (await m.ids(), await m.cpu_hours("ann")) == (["t", "t"], {"nobody": (2, 2)})
    m.run(m.framework(), "new")
    assert "new" in await m.ids()


async def test_launches_with_one_end_time_survive_a_wrapped_counter(lead):
    m = await lead()
    (framework := m.framework()).start("a", "b")
    m.finish(framework, "a")
    await m.settle()
    await m.recorder.file.write(lambda db: history_file.set_meta(db, "counter", 1 << 20))
    m.finish(framework, "b")
    assert await m.ids() == ["b", "a"]


async def test_lookup_finds_launches_of_every_period_and_seeks_by_index(lead):
    m = await lead()
    framework = m.framework()
    # One hour each, so they span several periods.
    for _ in range(14):
        m.run(framework, "t")
    assert len((await m.tasks(search="t")).records) == 14

    db, statements = sqlite3.connect(":memory:"), []
    with contextlib.closing(db):
        db.executescript(store.SCHEMA.sql)
        db.set_trace_callback(statements.append)
        queries.find(db, hist.TaskQuery(search="t"), UNRESTRICTED)
        queries.usage(db, hist.UsageQuery(by="role"), [], UNRESTRICTED)
        selects = [each for each in statements if each.startswith("SELECT")]
        plans = [str(db.execute(f"EXPLAIN QUERY PLAN {each}").fetchall()) for each in selects]
    assert ["(<expr>=? AND " in plan for plan in plans] == [True] * 4


@pytest.mark.parametrize("withdrawn", [(), (Action.VIEW_TASKS,)])
async def test_caller_without_view_tasks_gets_no_tasks_and_a_note_in_the_usage(lead, withdrawn):
    leader = await lead()
    leader.run(leader.framework(), "t")
    leader.world.policy.authorizer = denying(*withdrawn)
    assert await leader.ids() == ([] if withdrawn else ["t"])
    assert ("may view" in str((await leader.usage()).coverage.notes)) == bool(withdrawn)


@pytest.mark.parametrize("wrong_hours", [5000, -5000])
async def test_terms_with_a_wrong_date_neither_erase_the_history_nor_stop_pruning(
    lead, wrong_hours
):
    m = await lead()
    m.run(m.framework(), "old")
    for epoch in (2, 3):
        m = await lead(epoch)
        m.wait(wrong_hours)
        m.run(m.framework(), "misdated")
        m.world.clock.advance(HOUR)
        assert "old" in await m.ids()
    m = await lead(4)
    m.world.clock.advance(900 * HOUR)
    assert "old" in await m.ids()
    m.world.clock.advance(100 * HOUR)
    assert "old" not in await m.ids()


async def test_pruning_catches_up_after_a_long_time_without_a_leader(lead):
    m = await lead()
    m.run(m.framework(), "old")
    m = await lead(500)
    assert await m.ids() == ["old"]
    m.world.clock.advance(101 * HOUR)
    assert await m.ids() == []


@pytest.mark.parametrize("copied_first", [False, True])
@pytest.mark.parametrize(
    ("state", "estimate", "hours"),
    [(pb.TASK_LOST, 1, 1), (pb.TASK_GONE, 1, 1), (pb.TASK_LOST, 9, 5), (pb.TASK_FINISHED, 1, 5)],
)
async def test_estimate_after_a_reboot_only_shortens_a_lost_task(
    lead, copied_first, state, estimate, hours
):
    m = await lead()
    (framework := m.framework()).start("t")
    launched_s = m.world.cluster.frameworks[framework.id].tasks["t"].launched_wall_s
    task = m.agent.task("t", framework, pb.TASK_LOST, user="nobody", launched_time=launched_s)
    task.ended_time = launched_s + estimate * HOUR
    m.page = hist.AgentPage(records=[hist.Record(task=task, estimated=True)])
    m.wait(5)
    uuid = m.agent.report("t", state, framework)
    steps = [lambda: framework.acknowledge(m.agent, "t", uuid), m.recorder.catch_up.request_all]
    for step in reversed(steps) if copied_first else steps:
        step()
        assert await m.cpu_hours() == {"nobody": (1, hours if m.queries else 5)}
    assert m.queries


async def test_task_that_ended_before_a_takeover_keeps_its_end_time(lead):
    m = await lead(2)
    framework, ended_s = m.framework(), m.world.clock.wall_s - 20
    task = m.agent.task("t", framework, pb.TASK_FINISHED, status_update_state=pb.TASK_FINISHED)
    task.statuses.add(state=pb.TASK_FINISHED, timestamp=ended_s)
    m.agent.register([task])
    m.finish(framework, "t")
    [ended] = m.world.cluster.frameworks[framework.id].completed_tasks
    assert ended.ended_wall_s == ended_s


async def test_history_on_a_network_file_system_uses_no_shared_memory_file(
    lead, monkeypatch, tmp_path
):
    m = await lead()
    m.run(m.framework(), "local")
    monkeypatch.setattr(history_file, "network_file_system", lambda _: "nfs4")
    m = await lead(2)
    m.run(m.framework(), "remote")
    assert (await m.ids(), await m.cpu_hours()) == (["remote", "local"], {"nobody": (2, 2)})
    assert not list(tmp_path.glob("*-shm"))
