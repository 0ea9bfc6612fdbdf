"""Recorded replies of each tested HAProxy version, and version detection."""

from pathlib import Path

import pytest

from frameworks.webfarm.core.balancer import Mode, Slot
from frameworks.webfarm.core.haproxy import check_version, parse_error, parse_reading
from mesos_py.errors import Unavailable

FIXTURES = Path(__file__).parents[4] / "fixtures/haproxy"


@pytest.mark.parametrize("version", ["2.6", "3.0"])
def test_recorded_replies_parse_on_each_haproxy_version(version):
    replies = {path.stem: path.read_text() for path in (FIXTURES / version).iterdir()}
    check_version(replies["version"])
    assert parse_error(replies["assign"]) == parse_error(replies["assign-again"]) == ""
    assert parse_error(replies["assign-unknown"]) == "No such server."
    assert parse_reading(replies["stat"], replies["servers"], replies["info"]).slots == (
        Slot("s1", Mode.HELD, "127.0.0.2", 31000, sessions=0, total=0, well=False),
        Slot("s2", Mode.FREE, "127.0.0.1", 1, sessions=0, total=0, well=False),
    )


def test_only_old_haproxy_versions_are_refused():
    for accepted in ("HAProxy version 2.4.0", "HAProxy version 10.0-dev1", "a vendor's banner"):
        check_version(accepted)
    with pytest.raises(Unavailable, match=r"HAProxy 2\.2\.9 is not supported: HAProxy 2\.4 or"):
        check_version("HA-Proxy version 2.2.9 2021/02/06")
