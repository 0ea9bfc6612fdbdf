"""Declarative flags for the command line, the environment and TOML files.

```python
@dataclass(frozen=True)
class MasterFlags:
    port: int = flag(5050, kind=port_number, help="Port to listen on", group="Network")
    offer_timeout_s: float = flag(30.0, kind=duration_s, check=at_least(0), help="...")
```

One class defines the command-line options (`click_options`), the environment variables
(MESOS_PY_MASTER_OFFER_TIMEOUT), the TOML keys (`offer-timeout` under [master]) and the reference
documentation (`reference_table`). The precedence is command line, environment, file, default.
"""

from __future__ import annotations

import dataclasses
import inspect
import os
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, TypeVar, cast, overload

import click

from mesos_py.base.spelling import closest, did_you_mean
from mesos_py.config import textfiles
from mesos_py.config.help_sections import write_sections
from mesos_py.config.types import (
    Kind,
    Rate,
    at_least,
    at_most,
    between,
    boolean,
    choice,
    config_path,
    duration_s,
    host_port,
    integer,
    json_or_path,
    megabytes,
    not_empty,
    number,
    path,
    percent,
    port_number,
    rate,
    size_bytes,
    text,
    text_list,
)
from mesos_py.errors import InvalidValue

F = TypeVar("F", bound=Callable[..., Any])
Check = Callable[[Any], None]
Warn = Callable[[str], None]

_METADATA: Final = "mesos_py.flag"
# Unit suffixes that are stripped from field names, because flag values carry their own unit.
_UNITS: Final = {"duration_s": "_s", "size_bytes": "_bytes"}
# Kinds for which file://PATH means the path, not the file's content.
PATH_KINDS: Final = frozenset({path.name, config_path.name, json_or_path.name})
# Reserved for the --config option.
CONFIG: Final = "config"
DEFAULT_GROUP: Final = "Options"
# Commands that may share one configuration file.
_TABLES: Final = ("master", "agent", "mapreduce-tracker", "torque", "webfarm")
# `mesos-py local` sets this for clients. It has the master's prefix but is not a flag.
_CLIENT_VARIABLE: Final = "MESOS_PY_MASTER_HTTP"


@dataclass(frozen=True)
class Flag[T]:
    """A declared flag. `name` is the command-line spelling, such as "offer-timeout"."""

    name: str
    field: str
    kind: Kind[T]
    default: T | None
    required: bool
    help: str
    check: Check | None
    secret: bool
    group: str = DEFAULT_GROUP

    @property
    def default_text(self) -> str:
        if self.required:
            return "(required)"
        if self.default is None:
            return "(none)"
        return "***" if self.secret and self.default else self.kind.show(self.default)


@dataclass(frozen=True)
class _FlagSpec:
    """The arguments of `flag()`, stored as field metadata until the field name is known."""

    name: str | None
    kind: Kind[Any]
    help: str
    check: Check | None
    secret: bool
    group: str


class _Required:
    """Sentinel default of a required flag."""


REQUIRED: Final = _Required()


@overload
def flag[T](
    default: _Required,
    *,
    kind: Kind[T],
    help: str,
    name: str | None = ...,
    check: Check | None = ...,
    secret: bool = ...,
    group: str = ...,
) -> T: ...
@overload
def flag[T](
    default: None,
    *,
    kind: Kind[T],
    help: str,
    name: str | None = ...,
    check: Check | None = ...,
    secret: bool = ...,
    group: str = ...,
) -> T | None: ...
@overload
def flag[T](
    default: T,
    *,
    kind: Kind[T],
    help: str,
    name: str | None = ...,
    check: Check | None = ...,
    secret: bool = ...,
    group: str = ...,
) -> T: ...
def flag(
    default: Any,
    *,
    kind: Kind[Any],
    help: str,
    name: str | None = None,
    check: Check | None = None,
    secret: bool = False,
    group: str = DEFAULT_GROUP,
) -> Any:
    """Declare a dataclass field as a flag.

    Args:
        default: Default value, or REQUIRED. With None, an empty string also means "not set",
            except for a list, where it is the empty list.
        kind: Value type.
        help: Help text.
        name: Flag name. By default, the field `offer_timeout_s` of kind `duration_s` becomes
            "offer-timeout".
        check: Validator that raises ValueError or InvalidValue.
        secret: Mask the value in all output.
        group: Heading under which a `GroupedCommand` lists the flag in --help.
    """
    metadata = {_METADATA: _FlagSpec(name, kind, help, check, secret, group)}
    if isinstance(default, _Required):
        # Keyword-only, so that the field can follow fields with defaults.
        return dataclasses.field(kw_only=True, metadata=metadata)
    return dataclasses.field(default=default, metadata=metadata)


def flags_of(cls: type[Any]) -> list[Flag[Any]]:
    """Return the flags of `cls` in declaration order, with inherited flags last."""
    flags: list[Flag[Any]] = []
    names_by_class = [set(inspect.get_annotations(each)) for each in cls.__mro__]
    fields = sorted(
        dataclasses.fields(cls),
        key=lambda field: next(n for n, names in enumerate(names_by_class) if field.name in names),
    )
    for field in fields:
        declared = field.metadata.get(_METADATA)
        if not isinstance(declared, _FlagSpec):
            raise TypeError(f"{cls.__name__}.{field.name} is not declared by flag()")
        stem = field.name.removesuffix(_UNITS.get(declared.kind.name, ""))
        name = declared.name or stem.replace("_", "-")
        required = field.default is dataclasses.MISSING
        if name == CONFIG or any(other.name == name for other in flags):
            raise TypeError(f"{cls.__name__}: the flag name {name!r} is taken")
        flags.append(
            Flag(
                name=name,
                field=field.name,
                kind=declared.kind,
                default=None if required else field.default,
                required=required,
                help=declared.help,
                check=declared.check,
                secret=declared.secret,
                group=declared.group,
            )
        )
    return flags


def groups_of(cls: type[Any]) -> list[str]:
    """Return the headings of the flag groups of `cls`, in order of first use."""
    return list(dict.fromkeys(each.group for each in flags_of(cls)))


def print_warning(message: str) -> None:
    """Write a warning to stderr, for use before logging is set up."""
    click.echo(f"mesos-py: warning: {message}", err=True)


def load[C](
    cls: type[C],
    env_prefix: str,
    *,
    command_line: Mapping[str, object] | None = None,
    environ: Mapping[str, str] | None = None,
    config_text: str | None = None,
    config_name: str = "the configuration file",
    defaults: Mapping[str, object] | None = None,
    file_uris: bool = False,
    warn: Warn = print_warning,
) -> C:
    """Build a `cls` from the command line, environment, TOML file and defaults, in that order.

    The file's table is validated in full, so that an overridden bad value is found early.
    Overridden environment variables are not validated, so that an option can work around a variable
    that another program sets.

    Args:
        cls: Dataclass of flags.
        env_prefix: Variable prefix, which also selects the table: MESOS_PY_MASTER_ reads [master].
        command_line: Values by flag name, spelled with - or _. None means "not given".
        environ: Environment variables.
        config_text: Content of the TOML file.
        config_name: File name for error messages.
        defaults: Values by flag name that replace the declared defaults.
        file_uris: Replace file://PATH values with the file's content, as Mesos does.
        warn: Called for unknown or missing tables.

    Raises:
        InvalidValue: A flag is unknown, missing or invalid. The message names the value's source.
    """
    flags = [_with_file_uris(each) if file_uris else each for each in flags_of(cls)]
    from_file = _from_file(flags, table_of(env_prefix), config_text, config_name, warn)
    from_options = _from_command_line(flags, command_line or {})
    unset_flags = [each for each in flags if each.name not in from_options]
    layers = [from_file, _from_environment(unset_flags, env_prefix, environ or {}), from_options]
    values: dict[str, Any] = {}
    for each in flags:
        for layer in (defaults or {}, *layers):
            if each.name in layer:
                values[each.field] = layer[each.name]
        if each.required and values.get(each.field) is None:
            variable = variable_of(env_prefix, each.name)
            raise InvalidValue(
                each.name,
                "",
                f"must be given: --{each.name} on the command line, {variable} in the environment, "
                f"or {each.name} in [{table_of(env_prefix)}] of a configuration file",
            )
    return cls(**values)


class _GroupedOption(click.Option):
    def __init__(self, *args: Any, group: str, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.group = group


class GroupedCommand(click.Command):
    """A command whose --help has one section per flag group, with ungrouped options first."""

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        sections: dict[str, list[tuple[str, str]]] = {DEFAULT_GROUP: []}
        for param in self.get_params(ctx):
            if isinstance(param, click.Option) and (record := param.get_help_record(ctx)):
                group = param.group if isinstance(param, _GroupedOption) else DEFAULT_GROUP
                sections.setdefault(group, []).append(record)
        write_sections(formatter, sections)


def click_options(cls: type[Any], env_prefix: str = "") -> Callable[[F], F]:
    """Return a decorator that adds --config FILE and a click option for each flag of `cls`.

    Values arrive as strings or booleans, or None if omitted. Pass them to `from_command`.
    """

    def decorate(function: F) -> F:
        # Click shows options in the reverse order of decoration.
        for each in reversed(flags_of(cls)):
            function = _option(each, env_prefix)(function)
        return click.option(
            f"--{CONFIG}",
            metavar="FILE",
            help=("Read flags from this TOML file. Options and environment variables override it."),
        )(function)

    return decorate


def from_command[C](
    cls: type[C],
    env_prefix: str,
    options: Mapping[str, object],
    environ: Mapping[str, str] = os.environ,
    *,
    defaults: Mapping[str, object] | None = None,
    file_uris: bool = False,
    warn: Warn = print_warning,
) -> C:
    """Load flags for a command decorated with `click_options`.

    Reads the file named by --config or `<env_prefix>CONFIG`. Ignores options that are not flags.
    """
    given = options.get(CONFIG) or environ.get(f"{env_prefix}CONFIG") or None
    config_text = None
    if given is not None:
        config_text = textfiles.read_text(CONFIG, str(given).removeprefix("file://"))
    for variable in unknown_variables(cls, env_prefix, environ):
        warn(f"{variable} is ignored: there is no such flag")
    fields = {each.name for each in flags_of(cls)}
    command_line = {key: value for key, value in options.items() if key.replace("_", "-") in fields}
    return load(
        cls,
        env_prefix,
        command_line=command_line,
        environ=environ,
        config_text=config_text,
        config_name=str(given or ""),
        defaults=defaults,
        file_uris=file_uris,
        warn=warn,
    )


def as_texts(flags: object) -> dict[str, str]:
    """Return flag values by name as parseable strings, masking secrets and omitting None."""
    texts: dict[str, str] = {}
    for each in flags_of(type(flags)):
        value = getattr(flags, each.field)
        if value is not None:
            texts[each.name] = "***" if each.secret and value else each.kind.show(value)
    return texts


def unknown_variables(cls: type[Any], env_prefix: str, environ: Mapping[str, str]) -> list[str]:
    """Return the environment variables that have the prefix but match no flag.

    These only merit a warning, because Kubernetes sets names like `<SERVICE>_PORT_5050_TCP`.
    """
    known = {variable_of(env_prefix, each.name) for each in flags_of(cls)}
    known.update((f"{env_prefix}CONFIG", _CLIENT_VARIABLE))
    return sorted(name for name in environ if name.startswith(env_prefix) and name not in known)


def reference_table(cls: type[Any], env_prefix: str = "", *, group: str | None = None) -> str:
    """Render the flags of `cls`, or only those in `group`, as a Markdown table."""
    headers = ["flag", *(["environment"] if env_prefix else []), "value", "default", "description"]
    rows = [headers, ["---"] * len(headers)]
    for each in flags_of(cls):
        if group is not None and each.group != group:
            continue
        row = [f"`--{each.name}`"]
        if env_prefix:
            row.append(f"`{variable_of(env_prefix, each.name)}`")
        default = "(see description)" if each.secret and each.default else each.default_text
        row += [each.kind.allowed, default if default.startswith("(") else f"`{default}`"]
        row.append(each.help)
        rows.append(row)
    cells = ([cell.replace("|", "\\|").replace("\n", " ") for cell in row] for row in rows)
    return "".join(f"| {' | '.join(row)} |\n" for row in cells)


def variable_of(env_prefix: str, name: str) -> str:
    """Return the environment variable of a flag, such as MESOS_PY_MASTER_OFFER_TIMEOUT."""
    return env_prefix + name.upper().replace("-", "_")


def table_of(env_prefix: str) -> str:
    """Return the TOML table name for a variable prefix: "master" for MESOS_PY_MASTER_."""
    return env_prefix.removeprefix("MESOS_PY_").strip("_").lower().replace("_", "-")


def _option(each: Flag[Any], env_prefix: str) -> Callable[[F], F]:
    notes = []
    if each.required:
        notes.append("required")
    elif each.default is not None and each.default_text and not each.secret:
        notes.append(f"default: {each.default_text}")
    if env_prefix:
        notes.append(f"environment: {variable_of(env_prefix, each.name)}")
    help_text = f"{each.help}  [{'; '.join(notes)}]" if notes else each.help
    if each.kind.name == boolean.name:
        return click.option(
            f"--{each.name}/--no-{each.name}",
            default=None,
            help=help_text,
            cls=_GroupedOption,
            group=each.group,
        )
    # Values are parsed in `load`, so that errors are the same for every source.
    return click.option(
        f"--{each.name}",
        metavar=each.kind.metavar,
        help=help_text,
        cls=_GroupedOption,
        group=each.group,
    )


def _with_file_uris(each: Flag[Any]) -> Flag[Any]:
    if each.kind.name in PATH_KINDS:
        return each

    def parse(given: str) -> Any:
        return each.kind.parse(textfiles.expand_file_uri(each.name, given))

    return dataclasses.replace(each, kind=dataclasses.replace(each.kind, parse=parse))


def _from_command_line(flags: list[Flag[Any]], given: Mapping[str, object]) -> dict[str, Any]:
    known = {each.name: each for each in flags}
    values: dict[str, Any] = {}
    for key, value in given.items():
        name = key.replace("_", "-")
        if name not in known:
            raise _unknown_flag_error(name, known, "on the command line")
        if value is not None:
            values[name] = _parse_value(known[name], value, f"--{name} on the command line")
    return values


def _from_environment(
    flags: list[Flag[Any]], env_prefix: str, environ: Mapping[str, str]
) -> dict[str, Any]:
    values: dict[str, Any] = {}
    for each in flags:
        variable = variable_of(env_prefix, each.name)
        if variable in environ:
            source = f"{variable} in the environment"
            values[each.name] = _parse_value(each, environ[variable], source)
    return values


def _from_file(
    flags: list[Flag[Any]], table: str, config_text: str | None, config_name: str, warn: Warn
) -> dict[str, Any]:
    if config_text is None:
        return {}
    content = textfiles.parse_toml(CONFIG, config_text, source=config_name)
    _check_tables(content, table, config_name, warn)
    known = {each.name: each for each in flags}
    values: dict[str, Any] = {}
    for key, value in cast("dict[str, object]", content.get(table, {})).items():
        source = f"[{table}] of {config_name}"
        if key not in known:
            raise _unknown_flag_error(key, known, f"in {source}")
        values[key] = _parse_value(known[key], value, f"{key} in {source}")
    for name, value in values.items():
        if known[name].kind is config_path and value is not None:
            values[name] = Path(config_name.removeprefix("file://")).absolute().parent / value
    return values


def _check_tables(content: Mapping[str, object], table: str, config_name: str, warn: Warn) -> None:
    for key, value in content.items():
        if not isinstance(value, dict):
            raise InvalidValue(key, config_name, f"is outside any table; put it under [{table}]")
        if key == table or key in _TABLES:
            continue
        name = key.lower().replace("slave", "agent")
        instead = table not in content and (table in name or isinstance(value.get(table), dict))
        if instead or closest(name, [table], cutoff=0.75):
            raise InvalidValue(
                CONFIG, config_name, f"unknown table [{key}]; did you mean [{table}]?"
            )
        warn(f"{config_name}: unknown table [{key}] is ignored")
    if table not in content:
        warn(f"{config_name} has no [{table}] table, so none of it is used")


def _parse_value(each: Flag[Any], given: object, source: str) -> Any:
    is_list = each.kind.name == text_list.name
    if given == "" and each.default is None and not each.required and not is_list:
        return None
    try:
        value = each.kind.read(given)
        if each.check is not None:
            each.check(value)
    except (InvalidValue, ValueError) as error:
        reason = error.reason if isinstance(error, InvalidValue) else str(error)
        # Raise inside the `except` block to keep the original error in `__context__`. Daemons check
        # it to tell an unreadable file from an invalid value.
        raise InvalidValue(
            each.name,
            "***" if each.secret else given,
            f"{reason} (given by {source}; allowed: {each.kind.allowed})",
        ) from None
    return value


def _unknown_flag_error(name: str, known: Iterable[str], where: str) -> InvalidValue:
    hint = did_you_mean(name.replace("_", "-").lower(), known, cutoff=0.0)
    return InvalidValue(name, name, f"unknown flag {where}{hint}")


__all__ = [
    "REQUIRED",
    "Flag",
    "GroupedCommand",
    "Kind",
    "Rate",
    "as_texts",
    "at_least",
    "at_most",
    "between",
    "boolean",
    "choice",
    "click_options",
    "duration_s",
    "flag",
    "flags_of",
    "from_command",
    "groups_of",
    "host_port",
    "integer",
    "load",
    "megabytes",
    "not_empty",
    "number",
    "path",
    "percent",
    "port_number",
    "print_warning",
    "rate",
    "reference_table",
    "size_bytes",
    "text",
    "text_list",
    "unknown_variables",
    "variable_of",
]
