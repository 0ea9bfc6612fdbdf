"""Descriptions of the public interfaces other than the Python API."""

import ast
import importlib
import re
import tomllib
from collections import defaultdict
from collections.abc import Iterator
from functools import cache
from typing import Any

import click
from google.protobuf import descriptor_pb2

from mesos_py.allocation import SKIP_CODES
from mesos_py.cli.exits import Exit  # type: ignore[import-not-found]
from mesos_py.cli.main import group
from tests.compat.python_api import SOURCE, sources

_FRAMEWORKS = (
    "dask",
    "flow",
    "jobs",
    "mapreduce",
    "mpi",
    "rdd",
    "slurm",
    "spark",
    "torque",
    "webfarm",
)
_COMPONENTS = (
    "mesos_py",
    "master",
    "agent",
    *(f"frameworks.{name}" for name in _FRAMEWORKS),
)
# For each kind of string: the released modules that define it, and what it looks like.
_LITERALS = {
    "environment": (r"", r"(MESOS|LIBPROCESS|SPARK|PYSPARK|HADOOP|SLURMD?|SBATCH)_[A-Z_]+"),
    "labels": (r"", r"mesos_py\.[a-z_.]+"),
    "metrics": (r"", r"(master|slave|agent|system|allocator|registrar)/[a-z_/0-9]+|mesos_py_\w+"),
    "properties": (r"^frameworks", r"(spark|mapreduce|mapred|mesos|stream)\.[\w.-]+\w"),
    "routes": (r"\.http|exposition|\.service$|\.page$", r"/(?!proc)[a-z][\w/.{}-]*"),
}
# Released modules whose dictionary keys end up in JSON output.
_JSON_MODULES = re.compile(
    r"\.older|http\.(shapes|pages|numbers)$|\.(kept_)?rows$|core\.report$"
    r"|^mesos_py\.(usage|cli\.(explain|shares|roles|maintenance|top|version))$"
    # The same modules from 0.2.0 on.
    r"|\.v0\.(json_models|pages|metrics)$"
    r"|\.cli\.commands\.(\w+\.)?(explain|roles|maintenance|top|version)$"
    # New in 0.3.0.
    r"|\.jobs\.core\.api\.(views|endpoints)$|\.marathon\.(info|api\.(apps|deployments|events|tasks))$"
    # New in 0.4.0.
    r"|\.jobs\.core\.api\.(submissions\.views|volumes)$"
)
# Strings that match the patterns above, but that no user sees.
_INTERNAL_LITERALS = {"frames", "whole", "mesos_py_launch", "spark.mesos_py.added"}
# Messages between the master and its job scheduler, which always run the same release.
_INTERNAL_MESSAGES = re.compile(r"jobs_pb2 [\w.]+\.(Input|Output)\b")


@cache
def commands() -> dict[str, list[str]]:
    """Describe every command's flags, arguments and choices."""
    return dict(_commands("mesos-py", group))


def _commands(path: str, command: click.Command) -> Iterator[tuple[str, list[str]]]:
    entries = []
    arguments = [p for p in command.params if isinstance(p, click.Argument)]
    for parameter in command.params:
        if isinstance(parameter, click.Argument):
            names = [f"argument {arguments.index(parameter) + 1}"]
        else:
            names = parameter.opts + parameter.secondary_opts
        shape = "" if getattr(parameter, "is_flag", False) else " VALUE"
        shape += "..." if parameter.multiple or parameter.nargs != 1 else ""
        shape += " required" if parameter.required else ""
        entries += [name + shape for name in names]
        entries += [f"{names[0]} = {choice}" for choice in getattr(parameter.type, "choices", ())]
        if parameter.envvar:
            entries.append(f"{names[0]} from ${parameter.envvar}")
    yield path, entries
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            child = command.get_command(context, name)
            assert child is not None
            yield from _commands(f"{path} {name}", child)


def packaging() -> dict[str, list[str]]:
    """List the scripts, extras and entry points."""
    project = tomllib.loads((SOURCE / "pyproject.toml").read_text())["project"]
    tables = {"scripts": project["scripts"], "extras": project["optional-dependencies"]}
    return {name: list(table) for name, table in (tables | project["entry-points"]).items()}


def codes() -> dict[str, list[str]]:
    """List the error codes, exit codes and the allocator's skip codes."""
    found = {
        "exit": [f"{name} {int(code)}" for name, code in Exit.__members__.items()],
        "skip": list(SKIP_CODES),
    }
    for module in ("mesos_py.errors", "frameworks.rdd.errors", "frameworks.mapreduce.api"):
        found[module] = [
            f"{name} {value.code}"
            for name, value in vars(importlib.import_module(module)).items()
            if isinstance(value, type) and value.__module__ == module and hasattr(value, "code")
        ]
    return found


@cache
def protocol() -> dict[str, list[str]]:
    """Describe every protobuf message, enum and gRPC service."""
    found: dict[str, list[str]] = {}
    for module in sources("mesos_py.v1"):
        if module.endswith("_pb2"):
            serialized = importlib.import_module(module).DESCRIPTOR.serialized_pb
            file = descriptor_pb2.FileDescriptorProto.FromString(serialized)
            prefix = f"{module.rpartition('.')[2]} {file.package}"
            found |= dict(_types(prefix, file.message_type, file.enum_type))
            for service in file.service:
                found[f"{prefix}.{service.name}"] = [
                    f"{m.name}({'stream ' * m.client_streaming}{m.input_type}) "
                    f"{'stream ' * m.server_streaming}{m.output_type}"
                    for m in service.method
                ]
    return {name: entries for name, entries in found.items() if not _INTERNAL_MESSAGES.match(name)}


def _types(prefix: str, messages: Any, enums: Any) -> Iterator[tuple[str, list[str]]]:
    for enum in enums:
        yield f"{prefix}.{enum.name}", [f"{value.name} {value.number}" for value in enum.value]
    for message in messages:
        yield f"{prefix}.{message.name}", [_field(field) for field in message.field]
        yield from _types(f"{prefix}.{message.name}", message.nested_type, message.enum_type)


def _field(field: Any) -> str:
    kind = field.type_name.removeprefix(".mesos_py.v1.") or field.Type.Name(field.type)[5:].lower()
    label = (
        "repeated " * (field.label == field.LABEL_REPEATED) + "optional " * field.proto3_optional
    )
    return f"{field.name} {field.number} {label}{kind}"


def record_literals() -> dict[str, set[str]]:
    """Collect public names that exist only as string literals, by component and kind.

    This covers rare cases, too. tests/integration/upgrade checks a live cluster's output.
    """
    found: dict[str, set[str]] = defaultdict(set)
    for component in _COMPONENTS:
        for module, text in sources(component).items():
            if module.startswith(("mesos_py.v1", "mesos_py.testing", "mesos_py.moved")):
                continue
            literals = string_literals(text) - sources("mesos_py").keys() - _INTERNAL_LITERALS
            literals -= set(re.findall(r'(?:logs\.get|getLogger)\("(.*?)"', text))
            literals -= set(re.findall(r"^(\w+)(?::| =)", text, re.MULTILINE)) - set(
                re.findall(r'= "(\w+)"', text)
            )
            for kind, (modules, pattern) in _LITERALS.items():
                if re.search(modules, module):
                    found[f"{component} {kind}"] |= {
                        s for s in literals if re.fullmatch(pattern, s)
                    }
            if _JSON_MODULES.search(module):
                found[f"{component} json"] |= _dictionary_keys(text) & literals
    found["mesos_py labels"].clear()  # Keys of in-process metadata, not labels.
    return {section: names for section, names in found.items() if names}


def string_literals(text: str) -> set[str]:
    return set(re.findall(r'"([\w/.{}-]+)(?=")', text))


def _dictionary_keys(text: str) -> set[str]:
    keys: list[ast.expr | None] = []
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.Dict):
            keys += node.keys
        elif isinstance(node, ast.Subscript) and isinstance(node.ctx, ast.Store):
            keys.append(node.slice)
    return {k.value for k in keys if isinstance(k, ast.Constant) and isinstance(k.value, str)}


DESCRIPTIONS = {"codes": codes, "commands": commands, "packaging": packaging, "protocol": protocol}
