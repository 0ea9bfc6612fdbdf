"""Grouping of flags in --help and in the flag reference."""

import re
from dataclasses import dataclass

import click
from click.testing import CliRunner

from mesos_py.config import flags as config
from mesos_py.config.flags import flag
from mesos_py.config.mesos_compat import MesosCommand


@dataclass(frozen=True)
class Flags:
    ip: str = flag("::1", kind=config.text, help="Address", group="Network")
    name: str = flag("a", kind=config.text, help="Name")
    quiet: bool = flag(False, kind=config.boolean, help="Log less", group="Logging")
    port: int = flag(1, kind=config.port_number, help="Port", group="Network")


def test_help_has_one_section_per_flag_group() -> None:
    @click.command(cls=MesosCommand)
    @config.click_options(Flags)
    def command(**options: object) -> None:
        pass

    output = CliRunner().invoke(command, ["--help"]).output
    outline = " ".join(map(str.strip, re.findall(r"^\w+:$|^  --\w+", output, re.MULTILINE)))
    assert outline == "Options: --config --name --help Network: --ip --port Logging: --quiet"


def test_flag_groups_are_listed_in_order_of_first_use() -> None:
    assert config.groups_of(Flags) == ["Network", "Options", "Logging"]


def test_flag_reference_table_can_be_limited_to_a_group() -> None:
    assert re.findall(r"--\w+", config.reference_table(Flags, group="Network")) == [
        "--ip",
        "--port",
    ]
    assert config.reference_table(Flags).count("`--") == 4
