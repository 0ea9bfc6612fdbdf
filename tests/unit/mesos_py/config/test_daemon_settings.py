"""Every setting of the master and agent takes effect, is reported, or stops the daemon."""

import tomllib
from pathlib import Path
from typing import Any

import pytest

from agent import cli as agent
from agent.flags import AgentFlags
from agent.resources import offered, parse_attributes, parse_domain
from master import cli as master
from master.flags import MasterFlags, parse_weights
from mesos_py.config import flags as config
from mesos_py.config import mesos_compat
from mesos_py.errors import InvalidValue
from mesos_py.policy import parse_amounts
from mesos_py.resources.reservation_keys import role_of

DAEMONS: dict[str, Any] = {"master": (master, MasterFlags), "agent": (agent, AgentFlags)}
REQUIRED = {"MESOS_PY_AGENT_MASTER": "127.0.0.1:1", "MESOS_PY_AGENT_WORK_DIR": "work"}


def load(line):
    """Parse "DAEMON [VARIABLE=VALUE | --flag]..." and return the flags and the warnings."""
    name, *words = line.split(" ")
    cli, cls = DAEMONS[name]
    environ = REQUIRED | dict(word.split("=", 1) for word in words if word[0] != "-")
    warnings: list[str] = []
    with cli.command.make_context(name, [word for word in words if word[0] == "-"]) as ctx:
        flags, ignored = mesos_compat.from_command(
            cli.TABLE, cls, cli.ENV_PREFIX, ctx.params, environ, warnings.append
        )
    flags = cli.review(flags, warnings.append)
    return flags, "\n".join([*warnings, *(each.name for each in ignored)])


@pytest.mark.parametrize("name", DAEMONS)
def test_every_mesos_1_11_flag_is_recognized(name):
    fixture = Path(__file__).parents[3] / "fixtures" / "mesos-1.11-flags.toml"
    theirs = set(tomllib.loads(fixture.read_text())[name].split())
    assert theirs - {each.name for each in DAEMONS[name][0].TABLE.flags} == {"help", "version"}


@pytest.mark.parametrize(
    ("line", "field", "value"),
    [
        (
            "master --slave_removal_rate_limit=1/2mins",
            "agent_removal_rate_limit",
            config.Rate(1, 120),
        ),
        ("master --offer_timeout=.5mins", "offer_timeout_s", 30),
        ("master --fair-guarantee=false", "fair_guarantee", False),
        ("master --ip_discovery_command=echo\t127.0.0.9", "ip", "127.0.0.9"),
        ("master LIBPROCESS_IP=127.0.0.9", "ip", "127.0.0.9"),
        ("master MESOS_hostname=h MESOS_PY_MASTER_HTTP=x", "hostname", "h"),
        ("master --credentials=file:///c --port=5050", "credentials", Path("/c")),
        ("master --port=5050", "port", 5060),
        ("master --port=5050 --http-port=80", "port", 5050),
        ("agent --gc_disk_headroom=2e-1", "gc_disk_headroom", 0.2),
        ("agent --no-switch_user", "switch_user", False),
        ("agent --switch_user=False", "switch_user", False),
        ("agent MESOS_SWITCH_USER=0", "switch_user", False),
        ("agent --master=master@h:1", "master", "h:1"),
        ("agent --isolation=filesystem/posix,posix/rlimits", "isolation", ("posix", "rlimits")),
        ("agent MESOS_PY_AGENT_ISOLATION=cgroups/cpu,cgroups/all", "isolation", ("cgroups",)),
        ('agent --docker_config={"auths":{}}', "docker_config", {"auths": {}}),
    ],
)
def test_mesos_style_setting_sets_the_matching_flag(line, field, value):
    assert getattr(load(line)[0], field) == value


@pytest.mark.parametrize(
    ("line", "warning"),
    [
        ("master --registry_strict=false", "registry_strict"),
        ("master --root_submissions --authorizers=local", "authorizers"),
        ("master --credentials=c", "without --authenticate-frameworks"),
        ("master --ip=0.0.0.0 --insecure", "INSECURE"),
        ("agent --insecure", "INSECURE"),
        ("master --acls={}", "treat them as anonymous"),
        ("master --credentials=c --no-authenticate_http_frameworks", "is unused"),
        ("master --zk=zk://u:hunter2@h/m", "password"),
        ("master --max-offer=CPUS:1", "did you mean 'cpus'"),
        ("master MESOS_WORKDIR=hunter2", "MESOS_WORKDIR"),
        ("master MESOS_PY_MASTER_CREDENTIAL=c", "MESOS_PY_MASTER_CREDENTIAL"),
        ("master LIBPROCESS_IP=127.0.0.2 MESOS_IP=127.0.0.3", "MESOS_IP overrides"),
        ("agent LIBPROCESS_SSL_ENABLED=0 LIBPROCESS_PORT=1", "LIBPROCESS_PORT"),
        ("agent --resources=memory(a):5", "did you mean 'mem'"),
        ("agent --isolation=cgroups/net_cls", "cgroups/net_cls"),
        ("agent --cgroups_enable_cfs", "no effect"),
        ("agent --network-range=10.9.0.0/24", "no effect"),
    ],
)
def test_ignored_or_risky_setting_produces_a_warning(line, warning):
    _, warnings = load(line)
    assert warning in warnings
    assert "hunter2" not in warnings


@pytest.mark.parametrize("flag", ["speed=1000", "interface=lo", "sample-interval=7s"])
def test_network_measurement_flag_does_not_warn_without_network_isolation(flag):
    assert load(f"agent --network-{flag}")[1] == load("agent")[1]


@pytest.mark.parametrize(
    "line",
    [
        "master --no-authenticate=false",
        "master --no-root_submissions",
        "master --authorizers=custom",
        "master --weights=file:///no/such/file",
        "master --work_dir=~no-such-user/x",
        "master --ip_discovery_command=false",
        "master LIBPROCESS_SSL_ENABLED=true",
        "agent SSL_ENABLED=1",
        "agent MESOS_FIREWALL_RULES={}",
        "agent --switch_user=maybe",
        "agent --isolation=cgroups/devices",
        'agent --credential={"secret":"hunter2"}',
        'agent --docker_config={"auth":"hunter2"',
    ],
)
def test_unsupported_or_invalid_setting_is_a_startup_error(line):
    with pytest.raises(InvalidValue) as caught:
        load(line)
    assert "hunter2" not in caught.value.message


@pytest.mark.parametrize("setting", ["--zk", "MESOS_ZK", "MESOS_PY_MASTER_ZK"])
def test_file_uri_value_is_replaced_by_the_files_content(tmp_path, setting):
    (tmp_path / "zk").write_text("\ufeffzk://u:p@h/m\r\n")
    flags, warnings = load(f"master {setting}=file://{tmp_path}/zk MESOS_PY_MASTER_HTTP=h:1")
    assert (flags.zk, warnings) == ("zk://u:p@h/m", "")


@pytest.mark.parametrize("table", ["AGENT", "mesos-agent", "slave", "mesos.agent"])
def test_misspelt_config_table_is_an_error_with_a_suggestion(tmp_path, table):
    (tmp_path / "c").write_text(f"[{table}]\nport = 1")
    with pytest.raises(InvalidValue, match=r"did you mean \[agent\]"):
        load(f"agent --config={tmp_path}/c")


def test_unused_config_tables_produce_a_warning(tmp_path):
    (tmp_path / "c").write_text("\ufeff[master]\nport = 1\n[security]\n")
    flags, warnings = load(f"master --config={tmp_path}/c")
    assert flags.port == 1
    assert "[security] is ignored" in warnings
    assert "no [agent] table" in load(f"agent --config={tmp_path}/c")[1]


@pytest.mark.parametrize(
    "text",
    [
        "cpus(*):1; mem:2GB",
        """[{"name":"cpus","role":"*","type":"SCALAR","scalar":{"value":1}},
            {"name":"mem","type":"SCALAR","scalar":{"value":2048}}]""",
    ],
)
def test_the_default_role_applies_to_resources_without_a_role(tmp_path, text):
    resources = offered(text, tmp_path, "edge")
    assert [key for key in resources.names() if role_of(key) != "edge"] == ["cpus"]
    assert resources.plain.scalars["mem"] == 2_048_000


@pytest.mark.parametrize(("text", "mb"), [("2g", 2048), ("512MiB", 512), (".5", 0.5), ("0GB", 0)])
def test_memory_sizes_with_units_are_converted_to_megabytes(text, mb):
    assert config.megabytes.read(text) == mb
    assert parse_amounts("--limit", f"mem:{text}") == {"mem": mb * 1000}


def test_agent_attributes_may_be_on_separate_lines():
    assert [each.name for each in parse_attributes("a/b:x\n10g:y")] == ["a/b", "10g"]


def test_fault_domain_needs_a_region_and_a_zone():
    domain = parse_domain('{"fault_domain":{"region":{"name":"r"},"zone":{"name":"z"}}}')
    assert domain.fault_domain.zone.name == "z"
    with pytest.raises(InvalidValue, match="domain"):
        parse_domain("{}")


@pytest.mark.parametrize("weights", [("a/../b=1",), ("=1",), ("a=1", "a=2")])
def test_weights_need_valid_and_distinct_roles(weights):
    with pytest.raises(InvalidValue, match="--weights"):
        parse_weights(weights)
