"""The size syntax, checked on every option of every command that takes a size."""

import re
from collections.abc import Callable, Iterator
from functools import cache

import click
import pytest

from agent.flags import AgentFlags
from frameworks.common.spark_types import MEBIBYTES
from frameworks.flow.cli import documents
from frameworks.flow.core.jobs import parse_job
from frameworks.jobs.cli.run.fields import request_of
from frameworks.jobs.cli.run.shell import as_run_options
from frameworks.mapreduce import conf
from frameworks.rdd import cli as rdd_cli
from frameworks.spark import cli as spark_cli
from frameworks.torque.cli.flags import UpFlags
from frameworks.webfarm.options import FarmFlags
from master.flags import MasterFlags
from mesos_py import InvalidValue, Resources
from mesos_py.builders.containers import parse_rlimit
from mesos_py.cli.main import group
from mesos_py.cli.options import KindType
from mesos_py.config import flags
from mesos_py.policy import parse_amounts

MB = 2**20
SPELLINGS_MB = {
    "512M": 512,
    "512m": 512,
    "512MB": 512,
    "512MiB": 512,
    "512Mi": 512,
    "512 mb": 512,
    "524288K": 512,
    "536870912B": 512,
    "1g": 1024,
    "0.5GB": 512,
    ".75GiB": 768,
}
FLAG_CLASSES = {
    "master": MasterFlags,
    "agent": AgentFlags,
    "torque up": UpFlags,
    "webfarm up": FarmFlags,
}
# Accepted for compatibility with spark-submit, and never parsed.
UNUSED = {"rdd shell --driver-memory", "rdd submit --driver-memory"}
_SIZE_NAME = re.compile(r"--(.*-)?(mem|memory|disk|size|bytes|mb)")


def walk(command: click.Command, path: str) -> Iterator[tuple[str, tuple[click.Command, object]]]:
    for option in command.params:
        if not isinstance(option, click.Option) or option.is_flag:
            continue
        shown = option.metavar or option.type.name
        if shown == "MB" or shown.endswith("SIZE") or _SIZE_NAME.fullmatch(option.opts[0]):
            yield f"{path} {option.opts[0]}".strip(), (command, option)
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from walk(command.get_command(context, name), f"{path} {name}")


@cache
def size_options() -> dict:
    return {name: found for name, found in walk(group, "") if name not in UNUSED}


def read_mb(name: str, text: str) -> float:
    """Pass `text` through the code that reads the option, and return the result in MB."""
    command, option = size_options()[name]
    path, _, flag_name = name.rpartition(" --")
    if isinstance(option.type, KindType):
        return option.type.convert(text, option, None) / (MB if option.type.name == "SIZE" else 1)
    if cls := FLAG_CLASSES.get(path):
        declared = flags.flags_of(cls)
        required = {each.name: "unused" for each in declared if each.required}
        loaded = flags.load(cls, "X_", command_line={flag_name: text}, defaults=required)
        flag = next(each for each in declared if each.name == flag_name)
        return getattr(loaded, flag.field) / (MB if flag.kind is flags.size_bytes else 1)
    if flag_name == "input":
        job = parse_job({"name": "j", "command": "x", "inputs": [documents.input_of(f"h:{text}")]})
        return job.inputs[0].size_mb
    if path in ("flow run", "flow submit"):
        return parse_job({"name": "j", "command": "x", flag_name: text}).needs.scalar(flag_name)
    if path.startswith("spark"):
        translated = spark_cli._for_spark(f"--{flag_name}", text)
        # The only form that both Spark and the JVM's -Xmx accept.
        assert re.fullmatch(r"[0-9]+[bkmgtp]?", translated, re.IGNORECASE)
        return MEBIBYTES.parse(translated) / MB
    arguments = [f"--{flag_name}", text, *([] if path == "rdd shell" else [__file__])]
    with command.make_context(path, arguments) as context:
        if path.startswith("rdd"):
            properties = rdd_cli._option_properties(context.params)
            return MEBIBYTES.parse(properties["spark.executor.memory"]) / MB
        assert path in ("run", "shell"), f"add a reader for {name}"
        options = as_run_options(context.params) if path == "shell" else context.params
        size = request_of({"chdir": None} | options)["job"][flag_name]
        return Resources.parse(f"{flag_name}:{size}").scalar(flag_name)


def test_size_option_discovery_finds_options_of_every_kind():
    assert size_options().keys() >= {
        "agent --max-log-size",
        "flow submit --input",
        "logs --bytes",
        "mpi run --mem",
        "run --disk",
        "spark submit --driver-memory",
        "torque up --job-mem",
        "volume grow --by",
    }


@pytest.mark.long
@pytest.mark.parametrize(("text", "size_mb"), SPELLINGS_MB.items())
def test_every_size_option_accepts_every_spelling(text, size_mb):
    found = {name: read_mb(name, text) for name in size_options()}
    assert found == dict.fromkeys(found, size_mb)


def test_invalid_size_error_names_the_option_and_value_for_every_size_option():
    for name in size_options():
        with pytest.raises((InvalidValue, click.BadParameter)) as caught:
            read_mb(name, "12XB")
        error = caught.value
        message = error.format_message() if isinstance(error, click.BadParameter) else str(error)
        for part in (name.rpartition("--")[2], "12XB", "is not a size", "512MB"):
            assert part in message, name


@pytest.mark.parametrize(
    ("name", "size_mb"),
    [
        ("run --mem", 2048),
        ("volume create --disk", 2048),
        ("torque up --job-mem", 2048),
        ("spark up --executor-memory", 2048),
        ("logs --bytes", 2048 / MB),
        ("agent --fetcher-cache-size", 2048 / MB),
    ],
)
def test_size_without_a_unit_uses_its_options_default_unit(name, size_mb):
    assert read_mb(name, "2048") == size_mb


FIELDS: dict[str, Callable[[str], float]] = {
    "resources": lambda text: Resources.parse(f"disk:{text}").scalar("disk"),
    "amounts": lambda text: parse_amounts("limit", f"mem:{text}")["mem"] / 1000,
    "rlimit": lambda text: parse_rlimit(f"as={text}")[1][0] / MB,
    "mapreduce": lambda text: conf._megabytes()("mapreduce.map.memory.mb", text),
}


@pytest.mark.parametrize("read", FIELDS.values(), ids=FIELDS)
def test_sizes_inside_compound_option_values_accept_every_spelling(read):
    assert {text: read(text) for text in SPELLINGS_MB} == SPELLINGS_MB
    with pytest.raises(InvalidValue, match=r"12XB.*is not a size"):
        read("12XB")


@pytest.mark.parametrize(
    "name", ["run --mem", "mpi run --mem", "flow submit --disk", "volume create --disk"]
)
def test_error_for_a_tiny_resource_size_shows_the_typed_value(name):
    with pytest.raises((InvalidValue, click.BadParameter), match=r"512B.*below 0\.001 MB"):
        read_mb(name, "512B")
    assert read_mb(name, "1K") == pytest.approx(0.001, abs=1e-4)
