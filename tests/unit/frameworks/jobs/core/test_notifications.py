"""Which notifications the job scheduler queues, in virtual time."""

import json
import math
import re
from functools import partial

import pytest

from frameworks.jobs.core.control import notifications
from frameworks.jobs.core.control.notification_texts import plain
from frameworks.jobs.core.state import outbox, store
from master.core.roles import blocking, holder_warnings
from mesos_py.errors import InvalidValue
from mesos_py.notifications.channels import Channel
from mesos_py.v1.scheduler_pb2 import Event
from tests.kit.job_world.submissions import SubmissionWorld
from tests.kit.job_world.world import batch, service
from tests.unit.frameworks.jobs.core.submissions.test_queue import extend_first_task

ALL = {"on": "all"}
CHANNELS = {
    "mail": Channel("mail", "mailto://127.0.0.1", "lab.example"),
    "chat": Channel("chat", "json://127.0.0.1"),
}


class World(SubmissionWorld):
    def __init__(self, *args, **options):
        super().__init__(*args, **options)
        self.principal, load = "ann", self.shell.load

        def load_with_channels():
            core = load()
            core.state.outbox.channels = CHANNELS
            return core

        vars(self.shell)["load"] = load_with_channels
        self.shell.core.state.outbox.channels = CHANNELS

    def queued(self, key="title"):
        records = sorted(self.shell.records.items())
        return [json.loads(v).get(key) for k, v in records if k.startswith(store.NOTIFICATION)]

    def happened(self):
        return [re.split(" in | at ", title.partition(") ")[2])[0] for title in self.queued()]

    def try_to_send(self, problem=""):
        self.shell.core.read_clock()
        s = self.shell.core.state
        taken = s.outbox.take(s.now_s)
        self.shell.run("GET", lambda: [notifications.on_tried(s, e, problem) for e in taken])
        return len(taken)

    def report_idle(self, **idle):
        core = self.shell.core
        [framework] = core.state.frameworks.values()
        statuses = [
            {"task_id": {"value": each}, "state": "TASK_RUNNING", "idle_gpus": idle or None}
            for each in framework.tasks
        ]
        events = [Event(type="UPDATE", update={"status": each}) for each in statuses]
        self.shell.run("GET", lambda: core.receive(framework.link.stream, events))


@pytest.fixture
def world():
    return World(2)


def test_array_of_1000_sends_one_start_and_one_end_across_a_failover():
    world = World(2, 50)
    number = world.submit("run_s=20", name="sweep", instances=1000, notify=ALL)
    world.run_for(5)
    for each in world.alive():
        if each.index in (7, 12, 13):
            each.exit(1)
    world.run_for(5)
    world.fail_over()
    world.run_for(300)
    world.finish(number)

    assert world.queued() == ["Job 1 (sweep) has started", "Job 1 (sweep) has failed"]
    assert world.queued("address") == ["ann@lab.example"] * 2
    assert world.queued("body")[1].splitlines()[:2] == [
        "Tasks: 997 succeeded, 3 failed, 0 cancelled",
        "Failed indices, counted from 0: 7,12-13",
    ]


@pytest.mark.parametrize("fields", [{}, {"gang": True}], ids=["array", "gang"])
def test_crash_at_any_effect_neither_loses_nor_repeats_a_notification(fields):
    for effect in range(100):
        world = World(1)
        world.shell.crash_at = effect
        world.finish(world.submit("run_s=2", instances=2, notify=ALL, **fields))
        assert world.happened() == ["has started", "has succeeded"], effect
        if world.shell.crash_at == effect:
            return
    pytest.fail("some effects were not tried")


def test_requeued_submission_reports_again_but_a_retry_does_not(world):
    number = world.submit("run_s=1 code=1", retries=2, notify=ALL)
    world.finish(number)
    world.act(number, "requeue")
    world.finish(number)

    assert world.happened() == ["has started", "has failed"] * 2


def test_fail_covers_a_failed_dependency_but_no_success_or_cancellation(world):
    notify = {"on": ["fail"]}
    world.submit(notify=notify)
    world.act(world.submit(notify=notify), "cancel")
    world.submit(after=[world.submit("run_s=1 code=1")], notify=notify)
    world.run_for(20)

    assert world.queued() == ["Job 4 (job) was cancelled"]


def test_scheduled_job_reports_each_failed_run(world):
    notify = {"on": "fail", "via": "chat"}
    world.apply(batch(command="run_s=1 code=1", schedule={"every": "1m"}, notify=notify))
    world.until(lambda: len(world.queued()) == 2)

    assert world.queued() == ["Job work (run 1) has failed", "Job work (run 2) has failed"]
    assert world.queued("channel") == ["chat"] * 2


@pytest.mark.parametrize("fields", [{}, {"instances": 2}, {"instances": 2, "gang": True}])
def test_time_limit_is_announced_once_and_again_after_an_extension(world, fields):
    world.submit("long", timeout="1h", notify={"on": "time_limit"}, **fields)
    world.run_for(2990)
    assert not world.queued()
    world.run_for(20)
    world.fail_over()
    world.run_for(20)
    assert world.happened() == ["reaches its time limit"]
    assert "in 10 min" in world.queued()[0]
    assert "mesos-py job extend 1 1h" in world.queued("body")[0]

    extend_first_task(world, 7200)
    world.run_for(3400)
    assert len(world.queued()) == 1
    world.run_for(100)
    assert len(world.queued()) == 2


def test_revocation_is_announced_once_before_the_kill(world):
    world.submit("long", instances=8, cpus=1, notify=True)
    world.run_for(2)
    victims = world.alive()
    world.set_role("ml", guarantees={"cpus": 6})
    world.submit("long", role="ml", instances=2, cpus=3)

    world.until(world.queued)
    assert not any(each.signals for each in victims)
    world.until(lambda: sum(each.alive for each in victims) == 2)
    world.run_for(5)
    assert world.happened() == ["may be preempted"]


@pytest.mark.parametrize(
    ("deadline_s", "fields", "expected"),
    [
        (60, {}, ["will be stopped", "was preempted"]),
        (60, {"timeout": "30s"}, []),
        (0, {}, ["was preempted"]),
        (math.inf, {}, []),
    ],
)
def test_drain_is_reported_only_if_it_stops_the_task(deadline_s, fields, expected):
    world = World(1)
    world.submit("long", notify={"on": "preempt"}, **fields)
    world.run_for(2)
    world.drain(world.alive()[0].host, deadline_s)
    world.run_for(80)

    assert world.happened() == expected


def test_each_deadline_of_a_drain_is_reported_once_even_without_notify(monkeypatch):
    monkeypatch.setattr(notifications, "_PREEMPTION_S", 1.0)
    world = World(1)
    number = world.submit("forever")
    world.run_for(2)
    world.drain(host := world.alive()[0].host, 3 * 86400)
    world.run_for(10)
    world.fail_over()
    world.run_for(20)
    assert world.happened() == ["will be stopped"]

    world.drain(host, 3600)
    world.run_for(10)

    assert world.column(number, "state") == ["running"]
    assert world.column(number, "message")[0].startswith("Will be stopped at ")
    assert world.happened() == ["will be stopped"] * 2


def test_holder_is_told_once_for_each_long_wait_of_another_user(monkeypatch):
    monkeypatch.setattr(blocking, "LONG_WAIT_S", 60.0)
    monkeypatch.setattr(holder_warnings, "REVIEW_S", 10.0)
    world = World(1)
    for _ in range(2):
        world.submit("forever", cpus=2)
    world.run_for(70)
    world.principal = "bob"
    number = world.submit("forever", user="bob")
    world.run_for(50)
    assert world.happened() == []

    world.run_for(50)
    assert world.happened() == ["keeps another user waiting"]
    assert (world.queued("owner"), "bob" in world.queued("body")[0]) == (["ann"], False)

    world.act(number, "cancel")
    world.run_for(20)
    world.submit("forever", user="bob")
    world.run_for(80)
    assert world.happened() == ["keeps another user waiting"] * 2


def test_new_leader_does_not_repeat_the_warning_to_a_holder():
    world = World(1)
    for _ in range(2):
        world.submit("forever")
    world.run_for(2)
    since_s = world.shell.core.state.now.wall_s - 12 * 3600

    for position in range(2):
        s = world.shell.core.state
        warn = partial(notifications.on_blocking, s, list(s.jobs.values())[position], "", since_s)
        world.shell.run("GET", warn)
        world.fail_over()
        world.run_for(10)

    assert world.happened() == ["keeps another user waiting"]


def test_idleness_is_shown_while_it_lasts_and_reported_once_per_period(world):
    number = world.submit("long", notify=True)
    world.run_for(5)
    idle = {"since_time": world.now().wall_s, "message": "GPU 0 is idle"}
    world.report_idle(**idle)
    world.fail_over()
    world.run_for(20)
    world.report_idle(**idle)
    assert world.column(number, "message") == ["GPU 0 is idle"]
    assert world.happened() == ["has idle GPUs"]

    world.report_idle()
    assert world.column(number, "message") == [""]
    world.report_idle(since_time=world.now().wall_s)
    assert world.happened() == ["has idle GPUs"] * 2


@pytest.mark.parametrize("kind", [batch, service])
@pytest.mark.parametrize("channels", [CHANNELS, {}], ids=["configured", "none"])
def test_only_a_possible_reclaim_is_reported_without_notify(world, kind, channels):
    world.shell.core.state.outbox.channels = channels
    world.apply(kind("a", "long", instances=3))
    world.run_for(5)
    world.report_idle(since_time=1)
    assert not world.queued()

    world.report_idle(since_time=1, reclaim_time=2)
    assert world.queued("address") == ["ann@lab.example"] * bool(channels)


def test_notification_outlives_its_job_and_is_not_repeated_once_sent(world):
    world.apply(batch(notify=True, delete_after="1s"))
    world.until(lambda: not world.names())
    for expected in (1, 0):
        world.fail_over()
        world.run_for(5)
        assert world.try_to_send() == expected


def test_delivery_backs_off_and_its_final_failure_is_shown_to_the_owner(world):
    world.finish(number := world.submit(notify=True))
    for _ in range(outbox.MAX_TRIES):
        assert "warning" not in world.get(number)
        assert [world.try_to_send("refused"), world.try_to_send("refused")] == [1, 0]
        world.run_for(3601)
    world.fail_over()

    assert not world.queued()
    assert "was not sent: channel 'mail': refused" in world.get(number)["warning"]
    assert world.status("job-1")["warning"] == world.get(number)["warning"]


@pytest.mark.parametrize(("limit", "later"), [("MAX_PER_HOUR", 1), ("MAX_OWNER_PENDING", 0)])
def test_limit_drops_only_the_notifications_of_its_owner(world, monkeypatch, limit, later):
    monkeypatch.setattr(outbox, limit, 2)
    for world.principal in ("bob", "ann", "ann", "ann", "bob"):
        world.finish(world.submit(notify=True))
    world.run_for(3600)
    world.finish(world.submit(notify=True))

    assert world.queued("owner") == ["bob", "ann", "ann", "bob"] + ["bob"] * later
    assert "was not sent" in world.get(4)["warning"]


@pytest.mark.parametrize(
    ("notify", "message"),
    [
        ({"via": "json://127.0.0.1"}, "notify.via: .* must be one of mail, chat"),
        ({"on": "done"}, "notify.on: 'done': must be one of start, end"),
        ({"on": []}, "notify.on: .* must name"),
        ({"to": "a@notlab.example"}, r"not in an allowed domain \(lab.example\)"),
        ({"to": "a%other.example@lab.example"}, "one plain address"),
        ({"to": "a@other.example,b@lab.example"}, "one plain address"),
        ({"to": "a?smtp=127.0.0.2"}, "one plain address"),
        ({"to": "a\nBcc: b"}, "notify.to"),
        ({"to": "bob", "via": "chat"}, "does not send mail"),
        ("end", "must be a table"),
    ],
)
def test_invalid_notify_is_refused(world, notify, message):
    with pytest.raises(InvalidValue, match=message):
        world.submit(notify=notify)
    with pytest.raises(InvalidValue, match=message):
        world.apply(batch(notify=notify))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("my_job lr=0.1: größe (12:30)", "my_job lr=0.1: größe (12:30)"),
        ("a\r\nBcc: b\u2028", "a  Bcc: b "),
        ("<!here> @all *a* _b_", "＜!here＞ ＠all ＊a＊ ＿b＿"),
        ("[a](http://b) =?c", "［a］(http：//b) =？c"),
    ],
)
def test_text_loses_its_markup(text, expected):
    assert plain(text) == expected


def test_removed_results_are_reported_once_without_notify_after_the_job_is_deleted(world):
    number = world.submit("run_s=2", instances=2, delete_after="1m")
    world.run_for(120)
    assert not world.shell.core.state.jobs

    for process in world.launches():
        world.request("POST", "/results:removed", {"host": "gpu1", "tasks": [process.task_id, "x"]})
    world.fail_over()
    world.run_for(5)

    assert world.happened() == ["has lost results"]
    assert "results were removed early from gpu1" in world.get(number)["warning"]
    told = []
    for world.principal in ("ben", "ann", "ann"):
        reply = world.request("POST", "/submissions", {"job": {"command": "run_s=1"}})
        told.append(any(f"results of submission {number};" in each for each in reply["warnings"]))
    assert told == [False, True, False]


def test_record_of_a_shell_warns_while_a_drain_waits():
    world = World(1)
    world.deploy(service())
    number = world.submit("long", interactive=True)
    world.run_for(2)
    world.drain(world.alive()[0].host, 600)
    world.run_for(60)

    assert world.column(number, "state") == ["running"]
    assert "being drained" in world.column(number, "message")[0]


@pytest.mark.parametrize("fails_over", [False, True])
@pytest.mark.parametrize("user_leaves", [False, True])
def test_drain_warns_a_lone_shell_and_waits_for_it_until_the_deadline(fails_over, user_leaves):
    world = World(1)
    command = "run_s=400" if user_leaves else "forever"
    number = world.submit(command, terminal=True, interactive=True, rerun=False)
    world.run_for(2)
    world.drain(host := world.alive()[0].host, 600)
    world.run_for(5)
    if fails_over:
        world.fail_over()
    world.run_for(300)

    assert world.column(number, "state") == ["running"]
    assert "being drained" in world.column(number, "message")[0]
    world.until(lambda: world.is_drained(host), within_s=110 if user_leaves else 310)


def test_record_of_a_shell_warns_before_a_preemption():
    world = World(1)
    number = world.submit("long", cpus=3, interactive=True)
    world.run_for(2)
    world.set_role("ml", guarantees={"cpus": 3})
    world.submit("long", role="ml", cpus=3)

    world.until(lambda: "About to be preempted" in world.column(number, "message")[0])
    assert world.column(number, "state") == ["running"]
