"""The HTTP transport of the jobs API."""

import json

import pytest

from tests.kit.master.http_app import http_master

JOB = json.dumps({"job": {"name": "shop/web", "type": "service", "command": "true"}}).encode()


async def test_resolving_a_name_does_not_start_the_job_scheduler():
    async with http_master() as master:
        assert await master.page("/jobs/v1/jobs:resolve?name=1") == {"work": None}
        assert not master.jobs.is_started


async def test_applied_job_is_served_under_both_path_prefixes():
    async with http_master() as master:
        assert (await master.ask("/jobs/v1/jobs", JOB))[0].status == 200
        for prefix in ("", "/master"):
            assert (await master.page(f"{prefix}/jobs/v1/jobs/shop/web"))["version"] == 1


@pytest.mark.parametrize(
    ("method", "path", "headers", "status", "code"),
    [
        ("POST", "/jobs", {"Origin": "http://other.invalid"}, 403, "forbidden"),
        ("PUT", "/jobs", {}, 405, "http-refused"),
        ("GET", "/endpoints?job=a&job=b", {}, 400, "invalid-value"),
        ("GET", "/jobs/absent", {}, 404, "not-found"),
    ],
)
async def test_refused_jobs_request_gets_a_json_error(method, path, headers, status, code):
    async with http_master() as master:
        head, body = await master.ask(f"/jobs/v1{path}", b"", headers, method)
    assert (head.status, json.loads(body)["code"]) == (status, code)


async def test_standby_redirects_jobs_requests_to_the_leader():
    async with http_master() as master:
        master.elsewhere()
        head, _ = await master.ask("/jobs/v1/jobs?a=b", JOB)
    assert (head.status, head.headers["location"]) == (307, "//head:5050/jobs/v1/jobs?a=b")
