"""Mapping of mesos-py errors to HTTP statuses, none of which is 500."""

import pytest

from mesos_py import errors
from mesos_py.http.error_responses import HttpRefusal, not_allowed, status_of


@pytest.mark.parametrize(
    ("error", "status"),
    [
        (errors.InvalidValue("field", 1, "why"), 400),
        (errors.InvalidResources("field", 1, "why"), 400),
        (errors.NotFound("task", "t"), 404),
        (errors.InsufficientResources("no"), 409),
        (errors.Refused("no"), 403),
        (errors.NotLeader(None), 503),
        (errors.TooLarge("no"), 413),
        (errors.InternalError("no"), 503),
        (HttpRefusal(501, "no"), 501),
    ],
)
def test_each_error_type_maps_to_its_http_status(error: errors.MesosPyError, status: int) -> None:
    assert status_of(error) == status


def test_method_not_allowed_sets_405_and_the_allow_header() -> None:
    error = not_allowed("GET", "POST")
    assert (error.status, error.headers) == (405, {"Allow": "POST"})
