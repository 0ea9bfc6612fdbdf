"""The job behind `run`: launches, status handling and the exit code."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_py.cli.running.job import Heard, Job, Spec, Stage
from mesos_py.resources import Resources
from mesos_py.scheduler.avoidance import FIRST_WAIT_S
from mesos_py.scheduler.needs import Need
from mesos_py.v1.types_pb2 import (
    TASK_DROPPED,
    TASK_ERROR,
    TASK_FAILED,
    TASK_FINISHED,
    TASK_KILLED,
    TASK_LOST,
    TASK_RUNNING,
    TASK_STARTING,
    CommandInfo,
    Environment,
    HealthCheck,
    Offer,
    TaskStatus,
)


def job(**spec) -> Job:
    return Job(
        Spec(
            **{
                "name": "work",
                "ids": "work-abc",
                "command": CommandInfo(value="true"),
                "each": Resources.parse("cpus:1;mem:100"),
                **spec,
            }
        )
    )


def offer(number: int, resources: str = "cpus:4;mem:1000;ports:[1-10]") -> Offer:
    made = Offer(hostname=f"host{number}", resources=Resources.parse(resources).to_proto())
    made.id.value = f"O{number}"
    made.agent_id.value = f"S{number}"
    return made


def status(task_id: str, state, **fields) -> TaskStatus:
    made = TaskStatus(state=state, source=TaskStatus.SOURCE_EXECUTOR, **fields)
    made.task_id.value = task_id
    return made


def deliver(work: Job, news: TaskStatus) -> Heard:
    outcome = work.on_status(news)
    assert outcome is not None
    return outcome


def gone(task_id: str, state=TASK_DROPPED) -> TaskStatus:
    made = status(task_id, state, reason=TaskStatus.REASON_INVALID_OFFERS)
    made.source = TaskStatus.SOURCE_MASTER
    return made


def launch(work: Job, *offers: Offer) -> list[str]:
    """Send offers to the job and return the ids of the launched tasks."""
    answers = work.on_offers(offers or [offer(n) for n in range(3)])
    return [task.task_id.value for answer in answers for task in answer.tasks]


def environment(task) -> dict[str, str]:
    return {each.name: each.value for each in task.command.environment.variables}


# --- offers -------------------------------------------------------------------


def test_one_job_instance_takes_one_offer_and_declines_the_others():
    answers = job().on_offers([offer(0), offer(1)])
    assert [len(answer.tasks) for answer in answers] == [1, 0]
    (task,) = answers[0].tasks
    assert (task.name, task.task_id.value, task.agent_id.value) == ("work", "work-abc", "S0")
    assert Resources.from_proto("r", task.resources) == Resources.parse("cpus:1;mem:100")


def test_job_instances_are_spread_over_the_offers_on_request():
    answers = job(instances=5, spread=True).on_offers([offer(0), offer(1), offer(2)])
    assert [len(answer.tasks) for answer in answers] == [2, 2, 1]


def test_job_instances_that_do_not_fit_wait_for_later_offers():
    work = job(instances=5)
    assert len(launch(work, offer(0, "cpus:2;mem:1000"))) == 2
    assert len(work.waiting) == 3
    assert work.wants() == [("work", Resources.parse("cpus:1;mem:100"), 3)]
    assert len(launch(work, offer(1), offer(2))) == 3
    assert work.wants() == []


def test_an_offer_too_small_in_one_resource_is_declined():
    assert launch(job(), offer(0, "cpus:9;mem:99"), offer(1, "cpus:0.9;mem:999")) == []


def test_run_command_declines_an_offer_for_short_tasks():
    kept = offer(0)
    kept.max_task_duration.nanoseconds = 1
    answers = job(instances=2).on_offers([kept, offer(1)])
    assert [len(answer.tasks) for answer in answers] == [0, 2]


def test_job_instances_get_distinct_ports_in_their_environment():
    answers = job(instances=2, ports=2).on_offers([offer(0, "cpus:4;mem:1000;ports:[5-9]")])
    first, second = answers[0].tasks
    assert environment(first)["PORTS"] == "5,6"
    assert environment(second)["PORTS"] == "7,8"
    assert (environment(first)["PORT"], environment(first)["PORT1"]) == ("5", "6")
    held = Resources.from_proto("r", second.resources)
    assert held == Resources.parse("cpus:1;mem:100;ports:[7-8]")


def test_an_offer_with_too_few_ports_is_declined():
    assert launch(job(ports=3), offer(0, "cpus:4;mem:1000;ports:[5-6]")) == []


def test_instance_index_and_count_are_set_in_the_environment():
    answers = job(instances=2).on_offers([offer(0)])
    assert [environment(task)["MESOS_PY_INSTANCE"] for task in answers[0].tasks] == ["0", "1"]
    assert {environment(task)["MESOS_PY_INSTANCES"] for task in answers[0].tasks} == {"2"}
    assert [task.name for task in answers[0].tasks] == ["work.0", "work.1"]


def test_user_environment_variables_override_generated_ones():
    mine = Environment.Variable(name="PORT", value="mine")
    command = CommandInfo(value="x", environment=Environment(variables=[mine]))
    answers = job(command=command, ports=1).on_offers([offer(0)])
    variables = answers[0].tasks[0].command.environment.variables
    assert [each.value for each in variables if each.name == "PORT"] == ["mine"]


@given(
    instances=st.integers(1, 30),
    rooms=st.lists(st.tuples(st.integers(0, 5), st.integers(0, 600)), max_size=8),
)
def test_job_instances_fill_each_offer_without_exceeding_it(instances, rooms):
    work = job(instances=instances, each=Resources.of(cpus=0.66, mem=70))
    offers = [offer(n, f"cpus:{cpus + 0.01};mem:{mem + 1}") for n, (cpus, mem) in enumerate(rooms)]
    for answer in work.on_offers(offers):
        left = Resources.from_proto("o", answer.offer.resources)
        for task in answer.tasks:
            left = left - Resources.from_proto("t", task.resources)
        assert not work.waiting or not left.contains(work.spec.each)
    assert len(work.live) + len(work.waiting) == instances


# --- how it ends --------------------------------------------------------------


@pytest.mark.parametrize(
    ("state", "fields", "code"),
    [
        (TASK_FINISHED, {"exit_status": {"exit_code": 0}}, 0),
        (TASK_FINISHED, {}, 0),
        (TASK_FAILED, {"exit_status": {"exit_code": 3}}, 3),
        (TASK_FAILED, {"exit_status": {"signal": 9}}, 137),
        (TASK_FAILED, {}, 1),
        (TASK_KILLED, {"exit_status": {"signal": 15}}, 143),
        (TASK_KILLED, {"exit_status": {"exit_code": 0}}, 143),
        (TASK_KILLED, {"exit_status": {"exit_code": 7}}, 7),
        (TASK_KILLED, {}, 143),
        (TASK_LOST, {}, 4),
        (TASK_ERROR, {}, 4),
    ],
)
def test_job_exit_code_follows_the_terminal_status_of_a_task_that_ran(state, fields, code):
    work = job()
    launch(work)
    work.on_status(status("work-abc", TASK_RUNNING))
    work.on_status(status("work-abc", state, **fields))
    assert work.done
    assert work.exit_code == code


@pytest.mark.parametrize("state", [TASK_FAILED, TASK_KILLED, TASK_LOST, TASK_ERROR])
def test_job_whose_task_never_ran_exits_with_4(state):
    work = job()
    launch(work)
    work.on_status(status("work-abc", TASK_STARTING))
    work.on_status(status("work-abc", state, message="no such user"))
    assert (work.done, work.exit_code) == (True, 4)
    assert work.instances[0].why.endswith(": no such user")


def test_job_exit_code_is_that_of_the_lowest_numbered_failed_instance():
    work = job(instances=4)
    ids = launch(work)
    by_index = {int(each.rpartition("-")[2]): each for each in ids}
    for index, code in ((3, 9), (0, 0), (2, 5), (1, 7)):
        assert not work.done
        state = TASK_FAILED if code else TASK_FINISHED
        work.on_status(status(by_index[index], state, exit_status={"exit_code": code}))
    assert (work.done, work.exit_code) == (True, 7)


def test_duplicate_terminal_status_counts_once():
    work = job(instances=2)
    first, second = launch(work)
    for _ in range(3):
        work.on_status(status(first, TASK_FINISHED))
    assert not work.done
    work.on_status(status(second, TASK_FINISHED))
    assert work.done


def test_late_status_after_a_terminal_one_is_ignored():
    work = job()
    launch(work)
    work.on_status(status("work-abc", TASK_FINISHED))
    assert work.on_status(status("work-abc", TASK_RUNNING)) is None
    assert work.on_status(status("work-abc", TASK_FAILED)) is None
    assert (work.done, work.exit_code) == (True, 0)


def test_status_of_an_unknown_task_is_ignored():
    assert job().on_status(status("other", TASK_FINISHED)) is None


# --- again --------------------------------------------------------------------


def test_a_preempted_task_is_launched_again_and_costs_no_retry():
    work = job()
    preempted = {"reason": TaskStatus.REASON_CONTAINER_PREEMPTED, "message": "Preempted: for B"}
    for _ in range(3):
        (task_id,) = launch(work)
        work.on_status(status(task_id, TASK_RUNNING))
        outcome = deliver(work, status(task_id, TASK_KILLED, **preempted))
        assert outcome.again
        assert outcome.instance.attempt == 0
    (task_id,) = launch(work)
    assert not deliver(work, status(task_id, TASK_KILLED)).again


def test_preempted_task_is_not_relaunched_after_the_job_is_aborted():
    work = job()
    (task_id,) = launch(work)
    work.give_up(130)
    reason = TaskStatus.REASON_CONTAINER_PREEMPTED
    assert not deliver(work, status(task_id, TASK_KILLED, reason=reason)).again
    assert work.done


@pytest.mark.parametrize("state", [TASK_DROPPED, TASK_LOST])
def test_launch_on_an_invalid_offer_is_repeated_without_using_a_retry(state):
    work = job()
    for _ in range(5):
        (task_id,) = launch(work)
        assert deliver(work, gone(task_id, state)).again
    assert work.instances[0].attempt == 0
    (task_id,) = launch(work)
    work.on_status(status(task_id, TASK_FINISHED))
    assert work.exit_code == 0


def test_relaunch_gets_a_new_task_id():
    work = job()
    (first,) = launch(work)
    work.on_status(gone(first))
    (second,) = launch(work)
    assert first != second


def test_task_lost_after_running_is_not_relaunched_without_retries():
    work = job()
    (task_id,) = launch(work)
    work.on_status(status(task_id, TASK_RUNNING))
    lost = gone(task_id, TASK_LOST)
    lost.reason = TaskStatus.REASON_AGENT_REMOVED
    assert not deliver(work, lost).again
    assert work.exit_code == 4


def test_job_exit_code_after_all_retries_is_that_of_the_last_attempt():
    work = job(retries=2)
    codes: list[int] = []
    while not work.done:
        (task_id,) = launch(work)
        codes.append(len(codes) + 5)
        work.on_status(status(task_id, TASK_FAILED, exit_status={"exit_code": codes[-1]}))
    assert (codes, work.exit_code) == ([5, 6, 7], 7)


def test_job_exits_with_0_after_a_successful_retry():
    work = job(retries=1)
    (first,) = launch(work)
    assert deliver(work, status(first, TASK_FAILED)).again
    (second,) = launch(work)
    work.on_status(status(second, TASK_FINISHED))
    assert work.exit_code == 0


@pytest.mark.parametrize("state", [TASK_FINISHED, TASK_KILLED, TASK_ERROR])
def test_finished_killed_or_invalid_task_is_not_retried(state):
    work = job(retries=9)
    (task_id,) = launch(work)
    assert not deliver(work, status(task_id, state)).again
    assert work.done


@pytest.mark.parametrize("retries", [0, 1])
def test_lost_task_that_reappears_is_flagged_as_orphaned(retries):
    work = job(retries=retries)
    (first,) = launch(work)
    work.on_status(status(first, TASK_LOST))
    launch(work)
    back = status(first, TASK_RUNNING)
    assert work.is_stray(back)
    assert work.on_status(back) is None
    assert not work.is_stray(status(first, TASK_FINISHED))
    assert not work.is_stray(status("other", TASK_RUNNING))


# --- giving up ----------------------------------------------------------------


def test_aborting_a_job_returns_live_tasks_and_drops_waiting_ones():
    work = job(instances=3)
    ids = launch(work, offer(0, "cpus:2;mem:1000"))
    live = work.give_up(130)
    assert [each.task_id for each in live] == ids
    assert work.waiting == []
    assert launch(work) == []
    for task_id in ids:
        work.on_status(status(task_id, TASK_KILLED))
    assert (work.done, work.exit_code) == (True, 130)


def test_task_killed_by_its_health_check_is_retried():
    work = job(retries=1, health=HealthCheck(type=HealthCheck.TCP))
    (answer,) = work.on_offers([offer(0)])
    assert answer.tasks[0].health_check.type == HealthCheck.TCP
    assert deliver(work, status(work.instances[0].task_id, TASK_KILLED, healthy=False)).again


def test_failed_task_is_not_retried_after_the_job_is_aborted():
    work = job(retries=5)
    (task_id,) = launch(work)
    work.give_up(124)
    assert not deliver(work, status(task_id, TASK_FAILED)).again
    assert work.exit_code == 124


def test_job_aborted_twice_keeps_the_first_exit_code():
    work = job()
    work.give_up(124)
    work.give_up(130)
    assert (work.done, work.exit_code) == (True, 124)


def test_job_counts_its_instances_per_stage():
    work = job(instances=3)
    first, second = launch(work, offer(0, "cpus:2;mem:1000"))
    work.on_status(status(first, TASK_RUNNING))
    work.on_status(status(second, TASK_FINISHED))
    assert work.counts() == {"waiting": 1, "launched": 0, "running": 1, "ended": 1}
    assert work.instances[0].stage is Stage.RUNNING


def test_retry_delay_doubles_up_to_a_minute_and_blocks_the_relaunch():
    work = job(retries=5, retry_delay_s=10)
    delays = []
    for _ in range(5):
        (task_id,) = launch(work)
        outcome = deliver(work, status(task_id, TASK_FAILED))
        delays.append(outcome.delay_s)
        assert (launch(work), work.needs()) == ([], [])
        work.release(outcome.instance)
    assert delays == [10, 20, 40, 60, 60]


def test_interrupted_job_launches_nothing_when_its_retry_delay_ends():
    work = job(retries=1, retry_delay_s=1)
    outcome = deliver(work, status(launch(work)[0], TASK_FAILED))
    work.give_up(130)
    work.release(outcome.instance)
    assert (launch(work), work.done) == ([], True)


def test_job_requests_resources_for_its_live_and_waiting_instances():
    work = job(instances=6)
    first, *_ = launch(work, offer(0))
    assert work.needs() == [Need("work", work.spec.each, 6)]
    deliver(work, status(first, TASK_FINISHED))
    assert work.needs() == [Need("work", work.spec.each, 5)]


def test_oom_kill_is_reported_even_if_the_shell_survives_it():
    work = job()
    (task_id,) = launch(work)
    reason = TaskStatus.REASON_CONTAINER_LIMITATION_MEMORY
    assert deliver(work, status(task_id, TASK_RUNNING, reason=reason)).out_of_memory
    outcome = deliver(work, status(task_id, TASK_FAILED, exit_status={"exit_code": 137}))
    assert outcome.out_of_memory
    assert "out of memory" in outcome.text


@pytest.mark.parametrize("ran", [False, True])
@pytest.mark.parametrize(
    ("source", "not_on_agent", "dropped"),
    [
        (TaskStatus.SOURCE_AGENT, False, True),
        (TaskStatus.SOURCE_MASTER, True, True),
        (TaskStatus.SOURCE_MASTER, False, False),
    ],
)
def test_only_a_launch_that_never_arrived_is_repeated_without_using_a_retry(
    source, not_on_agent, dropped, ran
):
    work = job()
    (task_id,) = launch(work)
    if ran:
        deliver(work, status(task_id, TASK_RUNNING))
    lost = status(task_id, TASK_LOST, reason=TaskStatus.REASON_RECONCILIATION)
    lost.source, lost.not_on_agent = source, not_on_agent
    assert deliver(work, lost).again == (dropped and not ran)


def test_reserved_resources_and_ports_are_used_before_unreserved_ones():
    mixed = offer(0)
    reserved = "cpus(edge):1;mem(edge):100;ports(edge):[1-1]"
    mixed.resources.extend(Resources.parse_reserved(reserved).to_proto())
    del mixed.resources[2]
    mixed.resources.extend(Resources.parse("ports:[2-2]").to_proto())
    (answer,) = job(instances=3, ports=1).on_offers([mixed])
    assert [Resources.from_proto("task", task.resources) for task in answer.tasks] == [
        Resources.parse_reserved(reserved),
        Resources.parse("cpus:1;mem:100;ports:[2-2]"),
    ]


def test_a_reservation_is_filled_before_instances_spread_to_other_agents():
    own = offer(1)
    own.resources.extend(Resources.parse_reserved("cpus(ads):3;mem(ads):300").to_proto())
    answers = job(instances=4).on_offers([offer(0), own])
    assert [len(answer.tasks) for answer in answers] == [1, 3]


def test_machine_due_for_maintenance_is_used_only_as_a_last_resort():
    due = offer(0)
    due.unavailability.start.nanoseconds = 1
    answers = job(instances=5).on_offers([due, offer(1)])
    assert [len(answer.tasks) for answer in answers] == [1, 4]


@pytest.mark.parametrize(("limit_s", "launched"), [(None, 0), (10.5, 0), (10, 1), (2, 1)])
def test_time_limited_offer_is_used_only_if_the_task_limit_fits(limit_s, launched):
    short = offer(0)
    short.max_task_duration.nanoseconds = 10 * 10**9
    (answer,) = job(time_limit_s=limit_s).on_offers([short])
    limits = [task.max_completion_time.nanoseconds / 1e9 for task in answer.tasks]
    assert limits == [limit_s] * launched


def test_task_at_its_time_limit_is_reported_and_exits_with_124():
    work = job(time_limit_s=90.0)
    assert work.needs()[0].max_task_s == 90
    (task_id,) = launch(work)
    reason = TaskStatus.REASON_MAX_COMPLETION_TIME_REACHED
    outcome = deliver(
        work, status(task_id, TASK_FAILED, reason=reason, exit_status={"exit_code": 137})
    )
    assert (outcome.text, outcome.own_code) == ("killed at its --time-limit of 90s", False)
    assert work.exit_code == 124


def test_job_resource_request_avoids_agents_only_for_its_waiting_instances():
    work = job(instances=6)
    launch(work, offer(0))
    assert [(need.count, need.avoid) for need in work.needs(avoid=["a"])] == [(4, ()), (2, ["a"])]


def failed_on_first_agent(**spec) -> Job:
    """Return a job with one instance running on S1, and one that has failed on S0."""
    work = job(**{"instances": 2, **spec})
    work.review({"S0", "S1"}, 0.0)
    failing, _ = launch(work, offer(0, "cpus:1;mem:100"), offer(1, "cpus:1;mem:100"))
    deliver(work, status(failing, TASK_FAILED))
    return work


def test_retry_declines_its_failed_agent_without_blocking_new_instances():
    work = failed_on_first_agent(instances=3, retries=1)
    assert [(n.count, list(n.avoid)) for n in work.needs()] == [(1, []), (1, ["S0"]), (1, [])]
    assert launch(work, offer(0)) == ["work-abc-2"]
    assert work.avoidance_reason == "retries avoid host0, where earlier attempts failed"
    assert launch(work, offer(1)) == ["work-abc-0-r1"]
    assert not work.retrying


@pytest.mark.parametrize(
    ("retries", "gang", "waits"), [(1, False, True), (2, False, False), (1, True, False)]
)
def test_only_a_last_retry_outside_a_gang_outwaits_peers_that_may_never_end(retries, gang, waits):
    work = failed_on_first_agent(retries=retries)
    work.review({"S0", "S1"}, FIRST_WAIT_S, gang=gang)
    assert work.accepts("S0") != waits
