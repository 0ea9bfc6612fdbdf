"""Small scenarios that pin down single choices of the scheduler."""

import pytest

from tests.kit.sharing.runner import run
from tests.kit.sharing.scenario import HOUR_S, Job, Scenario

pytestmark = pytest.mark.long

SMALL, MEDIUM = (1, 2, 0), (2, 4, 0)


def jobs_that(event, scenario):
    """Return the name of the job in each line of the timeline that reports an event."""
    result = run(scenario)
    assert not result.violation, result.report()
    return [text.split()[0] for _, text in result.timeline if event in text]


def test_interactive_job_starts_before_its_users_earlier_batch_job():
    batch = {"run_s": (HOUR_S,)}
    shell = Job("ann", 1, start_s=20, interactive=True, **batch)
    jobs = Job("ann", 1, **batch), Job("ann", 1, start_s=10, **batch), shell

    assert jobs_that("h0 starts", Scenario((SMALL,), jobs)) == ["j0", "j2", "j1"]


def test_freed_gpu_goes_to_the_user_who_holds_fewer_gpus_but_more_cpus():
    gpu = (1, 2, 1)
    running = Job("ann", 2, gpu), Job("bob", 1, (4, 8, 1)), Job("cy", 1, gpu, run_s=(HOUR_S,))
    waiting = Job("ann", 1, gpu, start_s=10), Job("bob", 1, gpu, start_s=20)

    assert jobs_that("h0 starts", Scenario(((16, 32, 4),), running + waiting))[4:] == ["j4"]


def test_fair_share_spares_a_service_while_its_owner_runs_batch_work():
    service, batch = Job("ann", 2, min_ready=1, hosts=(0,)), Job("ann", 2, hosts=(1,))
    jobs = service, batch, Job("bob", 1, start_s=HOUR_S, hosts=(0,))

    assert jobs_that("is killed", Scenario((MEDIUM, MEDIUM), jobs, fair_share_wait_s=0)) == []


@pytest.mark.parametrize(("held", "paused"), [(1, []), (3, ["j0"])])
def test_short_work_pauses_only_a_user_who_is_above_the_share(held, paused):
    short = Job("bob", 1, start_s=600, run_s=(40,), limit_s=60)
    jobs = Job("ann", held, pausable=True), Job("cy", 4 - held), short

    assert jobs_that("is paused", Scenario(((4, 16, 0),), jobs)) == paused


def test_fair_share_preempts_preemptible_work_for_a_new_user():
    jobs = Job("ann", 2, preemptible=True), Job("bob", 1, start_s=HOUR_S)

    assert jobs_that("is killed", Scenario((MEDIUM,), jobs)) == ["j0"]


def test_promised_small_task_starts_before_a_later_one_of_a_role_that_holds_less():
    running = Job("ann", 1), Job("ann", 1, run_s=(HOUR_S,), limit_s=HOUR_S + 1)
    waiting = Job("bob", 1, start_s=3000), Job("cy", 1, role="b", start_s=3100)

    assert jobs_that("h0 starts", Scenario((MEDIUM,), running + waiting))[2:] == ["j2"]


def test_booking_preempts_nothing_if_earlier_preemptible_work_is_also_in_its_way():
    early, late = Job("ann", 1, preemptible=True), Job("bob", 1, start_s=200, preemptible=True)
    limited = Job("cy", 1, run_s=(HOUR_S,), limit_s=HOUR_S + 1)
    jobs = early, late, limited, Job("eve", 1, (4, 8, 0), start_s=100)

    assert jobs_that("is killed", Scenario(((4, 8, 0),), jobs)) == []


@pytest.mark.parametrize(("wait_s", "killed"), [(HOUR_S, ["j0"]), (3 * HOUR_S, [])])
def test_fair_share_wait_preempts_only_a_task_that_outlasts_it(wait_s, killed):
    jobs = Job("ann", 2, run_s=(2 * HOUR_S,)), Job("bob", 1, start_s=60)

    assert jobs_that("is killed", Scenario((MEDIUM,), jobs, fair_share_wait_s=wait_s)) == killed
