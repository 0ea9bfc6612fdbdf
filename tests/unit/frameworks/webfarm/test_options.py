"""Option handling of `mesos-py webfarm up`, and the example configuration."""

from pathlib import Path

import pytest

from frameworks.webfarm.options import ENV_PREFIX, FarmFlags
from mesos_py.config import flags as config
from mesos_py.errors import InvalidValue

EXAMPLE = Path(__file__).parents[4] / "examples/webfarm/farm.toml"


def flags(**given: object) -> FarmFlags:
    return config.load(FarmFlags, ENV_PREFIX, command_line=given)


def test_example_web_farm_config_loads_with_the_expected_settings():
    configured = config.load(FarmFlags, ENV_PREFIX, config_text=EXAMPLE.read_text())
    limits, front = configured.limits(), configured.front()
    assert (limits.minimum, limits.maximum, limits.target) == (1, 4, 50)
    assert (limits.calm_s, limits.cool_down_s, configured.period_s) == (10, 5, 1)
    assert (front.bind, front.port) == ("127.0.0.1", 8080)


def test_haproxy_has_enough_slots_for_old_and_new_instances():
    assert flags(max="8").front().slots == 64
    assert flags(max="100", batch="10").front().slots == 220


def test_haproxy_and_apache_share_the_health_check_path():
    configured = flags(check_path="/ok", log_requests=True)
    assert configured.front().check_path == configured.apache().check_path == "/ok"
    assert configured.front().log_requests


def test_min_servers_above_max_servers_is_rejected():
    with pytest.raises(InvalidValue) as caught:
        flags(min="5", max="2").limits()
    assert caught.value.field == "max"


def test_web_farm_flags_set_instance_resources_timeouts_and_batch_size():
    rules = flags(cpus="0.25", mem="64", drain="7s", start="9s", batch="3").rules()
    assert rules.each.scalars == {"cpus": 250, "mem": 64000}
    assert (rules.drain_s, rules.start_s, rules.batch) == (7, 9, 3)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        *(("check_path", each) for each in ("ok", "/a b", "/a\n  retries 9", "/a#b", "/a\tb")),
        *(("bind", each) for each in ("127.0.0.1:0", "host", "::1%lo\n  retries 9")),
    ],
)
def test_text_that_haproxy_would_read_as_syntax_is_refused(name, value):
    with pytest.raises(InvalidValue) as caught:
        flags(**{name: value}).front()
    assert caught.value.field == "--" + name.replace("_", "-")


def test_mem_flag_accepts_size_units():
    assert flags(mem="2GB").rules().each.scalar("mem") == 2048
