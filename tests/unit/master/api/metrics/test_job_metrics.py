"""Job metrics, with a stand-in for the scheduler process."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from master.api.metrics import jobs
from master.api.metrics.catalog import PREFIX
from mesos_py.errors import Unavailable
from mesos_py.security.authorization.authorizer import Authorizer
from mesos_py.security.caller import UNRESTRICTED, Caller, Policy

COMMON = {"role": "shop", "user": "nobody", "state": "running", "waiting": 1, "failures": 4}
WEB = COMMON | {
    "name": "web",
    "type": "service",
    "instances": 3,
    "ready": 2,
    "update": {"state": "halted"},
}
NIGHTLY = COMMON | {
    "name": "nightly",
    "type": "batch",
    "schedule": "@daily",
    "after": [],
    "failed_runs": 5,
    "missed_runs": 6,
    "skipped_runs": 7,
    "last_success_time": 99.0,
    "last_result": "failed",
}


def host_of(*summaries):
    listing = {"jobs": summaries, "orphans": [{}], "storage": {"bytes": 10, "limit": 100}}
    return Mock(is_up=True, is_started=True, restarts=2, request=AsyncMock(return_value=listing))


async def scrape(host, metrics=None, caller=UNRESTRICTED):
    metrics = metrics or jobs.JobMetrics()
    await metrics.refresh(host)
    return {
        " ".join([each.name.removeprefix(PREFIX), *each.labels.values()]): each.value
        for family in metrics.families(caller)
        for each in family.samples
    }


async def test_each_job_type_exports_its_own_series():
    assert await scrape(host_of(WEB, NIGHTLY)) == {
        "job_scheduler_up": 1,
        "job_scheduler_restarts_total": 2,
        "job_orphans": 1,
        "job_storage_bytes": 10,
        "job_storage_limit_bytes": 100,
        "jobs service running": 1,
        "jobs batch running": 1,
        "job_wanted_instances web shop": 3,
        "job_ready_instances web shop": 2,
        "job_waiting_instances web shop": 1,
        "job_update web shop halted": 1,
        "job_failures_total web shop service": 4,
        "job_waiting_instances nightly shop": 1,
        "job_failures_total nightly shop batch": 4,
        "job_failed_runs_total nightly shop": 5,
        "job_missed_runs_total nightly shop": 6,
        "job_skipped_runs_total nightly shop": 7,
        "job_last_success_time_seconds nightly shop": 99,
        "job_last_run_failed nightly shop true": 1,
    }


async def test_row_that_stands_for_several_jobs_counts_them_all():
    ended = NIGHTLY | {"submission": 1, "schedule": None, "state": "failed", "count": 40}
    assert (await scrape(host_of(ended, ended)))["jobs batch failed"] == 80


async def test_submissions_share_one_series_per_role():
    runs = [NIGHTLY | {"name": f"run-{n}", "submission": n, "schedule": None} for n in (1, 2, 3)]
    found = await scrape(host_of(*runs))
    labelled = {name: value for name, value in found.items() if " " in name}
    assert labelled == {"jobs batch running": 3, "job_waiting_instances  shop": 3}


async def test_stopped_jobs_export_nothing_that_alerts():
    found = await scrape(host_of(WEB | {"state": "stopped"}, NIGHTLY | {"state": "stopped"}))
    assert found["job_wanted_instances web shop"] == 0
    assert not [each for each in found if each.startswith(("job_update", "job_last_run"))]


async def test_caller_without_view_permissions_gets_only_cluster_totals():
    found = await scrape(host_of(WEB), caller=Caller(Policy(Authorizer(permissive=False))))
    assert found["job_scheduler_up"] == 1
    assert not [each for each in found if " " in each]


async def test_scrape_does_not_start_an_unused_scheduler():
    host = Mock(is_up=False, is_started=False)
    assert await scrape(host) == {}
    host.request.assert_not_called()


async def hang(*_):
    await asyncio.Event().wait()


@pytest.mark.parametrize("fault", [hang, Unavailable("the scheduler exited")])
async def test_silent_scheduler_is_down_and_keeps_its_series_until_the_term_ends(
    monkeypatch, fault
):
    host, metrics = host_of(WEB), jobs.JobMetrics()
    before = await scrape(host, metrics)
    monkeypatch.setattr(jobs, "TIMEOUT_S", 0)
    host.request.side_effect = fault
    assert await scrape(host, metrics) == before | {"job_scheduler_up": 0}
    assert await scrape(None, metrics) == {}
