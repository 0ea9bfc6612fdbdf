"""Replies recorded from real Spark masters by tests/kit/spark/record.py."""

from pathlib import Path

import pytest

from frameworks.spark.core.replies import Request, parse_request, parse_state
from mesos_py import MesosPyError

FIXTURES = Path(__file__).parents[3] / "fixtures/spark"


@pytest.fixture(params=["3.5.10", "4.3.0"])
def page(request):
    return lambda name: (FIXTURES / request.param / name).read_text()


def test_spark_master_state_parser_reads_workers_and_applications(page):
    state = parse_state(page("state.json"))
    assert state.url.startswith("spark://127.0.0.1:")
    assert sorted(each.name for each in state.workers) == ["spark-worker-1", "spark-worker-2"]
    assert sorted((each.busy, each.memory_mb) for each in state.workers) == [(0, 1024), (1, 1024)]
    assert {app.name: (app.cores, app.heap_mb) for app in state.applications} == {
        "limited": (1, 1024),
        "unlimited": (0, 2048),
    }


@pytest.mark.parametrize(
    "change", [('"ALIVE"', '"DEAD"'), ('"ALIVE"', '"DECOMMISSIONED"'), ('"task" :', '"gpu" :')]
)
def test_spark_master_state_parser_omits_dead_decommissioned_and_foreign_workers(page, change):
    assert parse_state(page("state.json").replace(*change)).workers == ()


def test_limits_are_parsed_from_the_spark_application_page(page):
    assert parse_request(page("limited.html")) == Request(1, 2, 0)
    assert parse_request(page("unlimited.html")) == Request(0, None, None)
    assert parse_request(page("gone.html")) is None


def test_unrecognized_spark_master_response_layout_is_an_error(page):
    with pytest.raises(MesosPyError, match="executor limit"):
        parse_request(page("limited.html").replace("Executor Limit", "Executors"))
    with pytest.raises(MesosPyError, match="activeapps"):
        parse_state(page("state.json").replace("activeapps", "apps"))
