"""The example configuration files, whose flags must exist and have the stated defaults."""

import re
import tomllib
from pathlib import Path
from typing import Any

import pytest

from agent.flags import AgentFlags
from master.flags import MasterFlags
from mesos_py.config.flags import flags_of, load

EXAMPLES = Path(__file__).parents[3] / "deploy" / "examples"
DAEMONS = {"master": MasterFlags, "agent": AgentFlags}
# "#port = 5050" states the default; "# e.g. port = 80" is an example; "# port ..." is prose.
DEFAULT = re.compile(r"^#([a-z][a-z-]* = .+)$", re.MULTILINE)
EXAMPLE = re.compile(r"^# e\.g\. (.+)$", re.MULTILINE)


def text_of(daemon: str) -> str:
    return (EXAMPLES / f"{daemon}.conf").read_text()


def loaded(daemon: str, lines: str) -> Any:
    """Load the flags from these lines of the file alone."""
    required = {f.name: "somewhere:1" for f in flags_of(DAEMONS[daemon]) if f.required}
    given = tomllib.loads(lines)
    environ = {
        f"MESOS_PY_{daemon.upper()}_{name.upper().replace('-', '_')}": value
        for name, value in required.items()
        if name not in given
    }
    text = f"[{daemon}]\n{lines}"
    return load(DAEMONS[daemon], f"MESOS_PY_{daemon.upper()}_", environ=environ, config_text=text)


@pytest.mark.parametrize("daemon", DAEMONS)
def test_example_config_loads_unmodified(daemon):
    load(DAEMONS[daemon], f"MESOS_PY_{daemon.upper()}_", config_text=text_of(daemon))


@pytest.mark.parametrize("daemon", DAEMONS)
def test_commented_out_example_config_settings_equal_the_flag_defaults(daemon):
    declared = {each.name: each for each in flags_of(DAEMONS[daemon])}
    lines = DEFAULT.findall(text_of(daemon))
    assert len(lines) > 5
    for line in lines:
        (name,) = tomllib.loads(line)
        flag = declared[name]
        assert not flag.required, line
        assert getattr(loaded(daemon, line), flag.field) == flag.default, line


@pytest.mark.parametrize("daemon", DAEMONS)
def test_example_values_in_config_file_comments_are_valid(daemon):
    lines = EXAMPLE.findall(text_of(daemon))
    assert lines
    for line in lines:
        loaded(daemon, line)


@pytest.mark.parametrize("daemon", DAEMONS)
def test_commented_out_example_config_settings_all_use_the_same_syntax(daemon):
    """Catch comments that look like settings but would escape the other checks."""
    for line in text_of(daemon).splitlines():
        if re.match(r"#\s*[a-z][a-z-]* = ", line):
            assert DEFAULT.match(line), line
