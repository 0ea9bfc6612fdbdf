"""Apache Mesos flags on the command line and in the environment of the mesos-py daemons."""

from dataclasses import dataclass

import click
import pytest
from click.testing import CliRunner

from agent.mesos_flags import TABLE as AGENT
from master.mesos_flags import TABLE as MASTER
from mesos_py.config import flags as config
from mesos_py.config import mesos_compat
from mesos_py.config.flags import flag
from mesos_py.config.mesos_compat import MesosFlag, Table, path_of
from mesos_py.config.types import boolean, duration_s, text
from mesos_py.errors import InvalidValue

PREFIX = "MESOS_PY_IT_"


@dataclass(frozen=True)
class Flags:
    work_dir: str = flag("", kind=text, help="Where.")
    hard: bool = flag(False, kind=boolean, help="Whether.")
    wait_s: float = flag(1.0, kind=duration_s, help="How long.")
    zk: str = flag("", kind=text, help="Who.")
    port: str = flag("", kind=text, help="Ours.")
    http_port: str = flag("", kind=text, help="Theirs.")


IT = Table(
    Flags,
    PREFIX,
    (
        MesosFlag("work_dir", "work-dir"),
        MesosFlag("be_hard", "hard"),
        MesosFlag("wait_timeout", "wait"),
        MesosFlag("zk", "zk", convert=path_of),
        MesosFlag("port", "http-port", env_only=True),
        MesosFlag("quorum", note="is not asked"),
        MesosFlag("acls", note="there are none", refused=True),
    ),
)


@pytest.mark.parametrize(
    ("given", "made"),
    [
        ("", ""),
        ("--work_dir=/x --work-dir=/y", "--work-dir=/x --work-dir=/y"),
        ("--work_dir /x", "--work-dir=/x"),
        ("--work_dir", "--work-dir"),
        ("--be_hard", "--hard"),
        ("--be_hard=true --zk a", "--hard --zk=a"),
        ("--be_hard=false", "--no-hard"),
        ("--no-be_hard", "--no-hard"),
        ("--wait_timeout=10secs", "--wait=10secs"),
        ("--zk=file:///etc/zk", "--zk=/etc/zk"),
        ("--zk file:///etc/zk", "--zk=/etc/zk"),
        ("--port=1", "--port=1"),
        ("--quorum=2 --zk=a", "--zk=a"),
        ("--quorum 2 --zk=a", "--zk=a"),
        ("--quorum --zk=a", "--zk=a"),
        ("--no-acls", ""),
        ("--acls=false", ""),
        ("--other_thing=1 x -y", "--other_thing=1 x -y"),
        ("-- --work_dir=/x", "-- --work_dir=/x"),
    ],
)
def test_mesos_arguments_are_translated_and_others_pass_through(given, made):
    assert IT.arguments(given.split())[0] == made.split()


def test_unused_flag_is_reported_and_unsupported_security_flag_is_refused():
    _, useless = IT.arguments(["--quorum=2"])
    assert [(each.name, each.note) for each in useless] == [("quorum", "is not asked")]
    with pytest.raises(InvalidValue, match="acls: '/etc/acls': there are none"):
        IT.arguments(["--acls=/etc/acls"])
    with pytest.raises(InvalidValue, match="MESOS_ACLS: 'x': there are none"):
        IT.environment({"MESOS_ACLS": "x"})


def test_mesos_py_variables_override_mesos_variables():
    made, useless = IT.environment(
        {
            "MESOS_WORK_DIR": "/theirs",
            "MESOS_ZK": "file:///etc/zk",
            "MESOS_PY_IT_WORK_DIR": "/ours",
            "MESOS_PORT": "5050",
            "MESOS_QUORUM": "2",
            "MESOS_SANDBOX": "/sandbox",
        }
    )
    assert (made["MESOS_PY_IT_WORK_DIR"], made["MESOS_PY_IT_ZK"]) == ("/ours", "/etc/zk")
    assert made["MESOS_PY_IT_HTTP_PORT"] == "5050"
    assert "MESOS_PY_IT_PORT" not in made
    assert [each.name for each in useless] == ["quorum"]


@click.command(cls=mesos_compat.MesosCommand)
@config.click_options(Flags, PREFIX)
def command(**options):
    environ = {"MESOS_WAIT_TIMEOUT": "2secs", "MESOS_QUORUM": "1"}
    flags, useless = mesos_compat.from_command(IT, Flags, PREFIX, options, environ)
    click.echo(f"{flags.work_dir} {flags.wait_s} {[each.name for each in useless]}")


command.table = IT


def test_command_accepts_mesos_style_flags_and_rejects_unknown_ones():
    ended = CliRunner().invoke(command, ["--work_dir=/x", "--quorum", "2"])
    assert (ended.exit_code, ended.output) == (0, "/x 2.0 ['quorum', 'quorum']\n")
    ended = CliRunner().invoke(command, ["--work_dri=/x"])
    assert ended.exit_code == 2
    assert "--work_dri" in ended.output


@pytest.mark.parametrize(
    "flags",
    [
        (MesosFlag("x", "no-such"),),
        (MesosFlag("port", note="is ours"),),
        (MesosFlag("x", "zk"), MesosFlag("x", "port")),
    ],
)
def test_inconsistent_mesos_flag_translation_table_raises_type_error(flags):
    with pytest.raises(TypeError):
        Table(Flags, PREFIX, flags)


def test_typical_mesos_master_and_agent_command_lines_are_translated():
    given = "--zk=zk://a:1/mesos --quorum=2 --work_dir=/var/lib/mesos --ip=10.0.0.1 --cluster=c"
    assert MASTER.arguments(given.split())[0] == [
        *("--zk=zk://a:1/mesos", "--work-dir=/var/lib/mesos", "--ip=10.0.0.1", "--cluster=c"),
    ]
    given = (
        "--master=zk://a:1/mesos --work_dir=/w --containerizers=docker,mesos "
        "--isolation=cgroups/cpu,cgroups/mem,disk/du --executor_registration_timeout=5mins"
    )
    assert AGENT.arguments(given.split())[0] == [
        *("--master=zk://a:1/mesos", "--work-dir=/w", "--containerizers=docker,posix"),
        *("--isolation=cgroups,disk", "--executor-registration-timeout=5mins"),
    ]


@pytest.mark.parametrize(
    ("given", "made"),
    [
        ("posix/cpu,posix/mem", "posix"),
        ("cgroups/cpu, cgroups/mem, disk/du", "cgroups,disk"),
        ("posix,posix", "posix,posix"),
        ("cgroups/cpu,cgroups/cpu", "cgroups,cgroups"),
        ("posix,nonesuch", "posix,nonesuch"),
        ("posix,", "posix,"),
    ],
)
def test_isolation_flag_translation_merges_mesos_isolators_but_keeps_literal_duplicates(
    given, made
):
    assert AGENT.arguments([f"--isolation={given}"])[0] == [f"--isolation={made}"]


@pytest.mark.parametrize("table", [MASTER, AGENT])
def test_compatibility_table_lists_every_mesos_flag_with_a_mapping_or_a_note(table):
    page = table.markdown()
    for each in table.flags:
        assert each.name in page or each.name.upper() in page
        assert each.ours or each.note


def test_flags_exported_as_strings_use_mesos_style_underscore_names():
    shown = mesos_compat.as_texts(Flags(work_dir="/x", wait_s=2.0))
    assert (shown["work_dir"], shown["wait"]) == ("/x", "2s")
    assert not any("-" in name for name in shown)
