"""The commands, flags, metrics and log messages in the operations pages exist."""

import re
import shlex
from importlib.metadata import entry_points
from pathlib import Path

import click
import pytest

from agent.flags import AgentFlags
from master.flags import MasterFlags
from mesos_py.cli.main import GROUP
from mesos_py.config.flags import flags_of
from tests.kit.shell_blocks import command_blocks

pytestmark = pytest.mark.long

ROOT = Path(__file__).parents[2]
NAMES = {
    "operations": "install manual-install zookeeper security tenants upgrade backup lost-registry "
    "maintenance troubleshooting",
    "reference": "scheduling/reservations security/certificates security/rollout",
    "reference/cluster": "setup zookeeper compose backups registry-recovery maintenance doctor "
    "troubleshooting",
}
PAGE = "".join(
    (ROOT / f"docs/{folder}/{name}.md").read_text()
    for folder, names in NAMES.items()
    for name in names.split()
)
SPANS = re.findall(r"`([^`\n]+)`", PAGE)
BLOCKS = command_blocks(PAGE)


@pytest.fixture(scope="module")
def code() -> str:
    folders = ("mesos_py", "master", "agent")
    files = [path for folder in folders for path in sorted((ROOT / folder).rglob("*.py"))]
    return "".join(path.read_text() for path in files)


def uses() -> list[list[str]]:
    """Return the arguments of each `mesos-py` invocation on the pages."""
    lines = [*SPANS, *"".join(BLOCKS).splitlines()]
    found = [re.sub(r"^.*run --rm client ", "mesos-py ", line) for line in lines]
    return [shlex.split(line, comments=True) for line in found if line.startswith("mesos-py ")]


def options(words: list[str]) -> set[str]:
    """Return the options of the command or subcommand that `words` invokes."""
    (found,) = entry_points(group=GROUP, name=words[1])
    loaded: click.Command = found.load()
    if isinstance(loaded, click.Group) and words[2:] and not words[2].startswith("-"):
        subcommand = loaded.get_command(click.Context(loaded), words[2])
        assert subcommand is not None, words
        loaded = subcommand
    return {text for each in loaded.params for text in (*each.opts, *each.secondary_opts)}


def test_documented_log_messages_exist_in_the_code(code):
    messages = [span for span in SPANS if span.startswith('"')]
    assert len(messages) > 5
    assert [each for each in messages if f"({each}" not in code and f" {each}" not in code] == []


def test_documented_metrics_exist_in_the_code(code):
    names = [span for span in SPANS if re.fullmatch(r"mesos_py_master_\w+", span)]
    assert names
    stems = [n.removeprefix("mesos_py_master_").removesuffix("_total") for n in names]
    assert [stem for stem in stems if f'"{stem}' not in code] == []


def test_documented_commands_and_options_exist():
    assert len(uses()) > 10
    for words in uses():
        if words[1].startswith("--"):
            continue
        known = options(words)
        asked = {word for word in words[2:] if word.startswith("--")}
        assert asked <= known | {"--help"}, words


def test_documented_flags_are_declared():
    known = {f"--{flag.name}" for cls in (MasterFlags, AgentFlags) for flag in flags_of(cls)}
    commands = {
        text for words in uses() if not words[1].startswith("--") for text in options(words)
    }
    # Only spans that start with a flag; others may belong to another program.
    asked = {span.split()[0].split("=")[0] for span in SPANS if span.startswith("--")}
    assert asked <= known | commands
