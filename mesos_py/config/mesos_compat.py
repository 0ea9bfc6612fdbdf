"""Translation of mesos-master and mesos-agent flags, for migration from Apache Mesos.

Each daemon declares a table in which a Mesos flag is mapped to a mesos-py flag, ignored with a
warning, or refused because running without the feature would be unsafe. The migration documentation
is generated from the same table.

Mesos accepts `--name=value`, `--name`, `--no-name` and the environment variable MESOS_NAME.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from decimal import Decimal
from typing import Any, Final, Protocol

import click

from mesos_py.base.address import PASSWORD_WARNING, has_password
from mesos_py.config import flags as config
from mesos_py.config import textfiles
from mesos_py.config.types import boolean
from mesos_py.errors import InvalidValue
from mesos_py.security.tls import libprocess
from mesos_py.telemetry import logs
from mesos_py.version import VERSION

log = logs.get("flags")

ENV_PREFIX: Final = "MESOS_"
_META: Final = "mesos_py.config.mesos_compat.notes"
_META_PASSWORD: Final = "mesos_py.config.mesos_compat.password"
_FALSE: Final = frozenset({"false", "0", "no", "off"})
NOT_ENFORCED: Final = "requests a protection that mesos-py does not enforce"

# LIBPROCESS_PORT is absent: the Mesos daemons overwrite it with their own port flag.
_LIBPROCESS: Final = {
    "LIBPROCESS_IP": "ip",
    "LIBPROCESS_ADVERTISE_IP": "advertise_ip",
    "LIBPROCESS_ADVERTISE_PORT": "advertise_port",
}
_PEER_IP_MATCH: Final = "LIBPROCESS_REQUIRE_PEER_ADDRESS_IP_MATCH"
# Additional number formats that Mesos accepts: ".5", "5.", "1e-1", ".5secs".
_LOOSE_NUMBER: Final = re.compile(
    r"((?:\d{1,40}\.?\d{0,40}|\.\d{1,40})(?:[eE][+-]?\d{1,2})?)([a-z%]*)", re.ASCII
)

Convert = Callable[[str], str]


@dataclass(frozen=True, slots=True)
class MesosFlag:
    """The translation rule for one Apache Mesos flag.

    Attributes:
        ours: Equivalent mesos-py flag, or None if there is none.
        note: Explanation for warnings, errors and documentation.
        refused: Whether the daemon refuses to start when the flag is set.
        convert: Function that converts the Mesos value.
        env_only: Translate only the environment variable, because the option has a different
            meaning in mesos-py.
        unless: The one value that is accepted for a refused flag.
    """

    name: str
    ours: str | None = None
    note: str = ""
    refused: bool = False
    convert: Convert | None = None
    env_only: bool = False
    unless: str = "false"


def ignored(names: str, note: str) -> list[MesosFlag]:
    """Declare space-separated flags that only produce a warning."""
    return [MesosFlag(name, note=note) for name in names.split()]


def refused(names: str, note: str, *, unless: str = "false") -> list[MesosFlag]:
    """Declare space-separated flags that stop the daemon, except with the value `unless`."""
    return [MesosFlag(name, note=note, refused=True, unless=unless) for name in names.split()]


def path_of(value: str) -> str:
    """Strip the optional file:// prefix that Mesos accepts on paths."""
    return value.removeprefix("file://")


def as_texts(flags: object) -> dict[str, str]:
    """Return flag values as strings, keyed by Mesos-style names such as work_dir."""
    return {name.replace("-", "_"): text for name, text in config.as_texts(flags).items()}


class Table:
    """The flag translation rules of one daemon."""

    def __init__(self, flags_class: type[Any], env_prefix: str, flags: Sequence[MesosFlag]) -> None:
        self.flags = tuple(flags)
        self._class = flags_class
        self._env_prefix = env_prefix
        self._by_name = {each.name: each for each in flags}
        kinds = {each.name: each.kind for each in config.flags_of(flags_class)}
        unknown = [each.ours for each in flags if each.ours and each.ours not in kinds]
        shadowed = [each.name for each in flags if not each.ours and each.name in kinds]
        if unknown or shadowed or len(self._by_name) != len(self.flags):
            raise TypeError(
                f"invalid flag table: unknown targets {unknown}, shadowed flags {shadowed}, or a "
                "duplicate name"
            )
        self._kinds = kinds
        self._booleans = {name for name, kind in kinds.items() if kind.name == boolean.name}

    def arguments(self, given: Sequence[str]) -> tuple[list[str], list[MesosFlag]]:
        """Translate Mesos command-line arguments, and return them with the ignored flags.

        Native flags pass through. Raises InvalidValue for a refused flag.
        """
        translated: list[str] = []
        ignored_flags: list[MesosFlag] = []
        rest = list(given)
        while rest:
            argument = rest.pop(0)
            if argument == "--":
                return [*translated, argument, *rest], ignored_flags
            name, equals, value = argument.removeprefix("--").partition("=")
            rule = self._find(name) if argument.startswith("--") else None
            if rule is None:
                translated.append(argument)
                continue
            is_boolean = rule.ours in self._booleans
            if name.startswith("no-"):
                if equals or (rule.ours and not is_boolean):
                    raise InvalidValue(name, value, "--no- is only for a boolean without a value")
                value = "false"
            elif not equals and not is_boolean:
                if rest and (rule.ours or not rest[0].startswith("-")):
                    value = rest.pop(0)
                elif rule.ours:
                    translated.append(f"--{rule.ours}")  # click reports the missing value
                    continue
            if rule.ours is None:
                ignored_flags.append(_check_refused(rule, rule.name, value))
                continue
            value = self._convert(rule, rule.name, value)
            if is_boolean:
                translated.append(f"--{'' if value == 'true' else 'no-'}{rule.ours}")
            else:
                translated.append(f"--{rule.ours}={value}")
        return translated, ignored_flags

    def environment(
        self, environ: Mapping[str, str], warn: config.Warn = config.print_warning
    ) -> tuple[dict[str, str], list[MesosFlag]]:
        """Return `environ` with translations of Mesos variables added, and the ignored flags.

        Calls `warn` for unknown and overridden variables. Raises InvalidValue for refused ones.
        """
        translated, ignored_flags = dict(environ), []
        sources: dict[str, str] = {}
        for variable, rule, value in self._variables(environ):
            if rule is None:
                warn(f"{variable} is ignored: this daemon has no such setting")
            elif rule.ours is None:
                ignored_flags.append(_check_refused(rule, variable, value))
            elif (target := config.variable_of(self._env_prefix, rule.ours)) not in translated:
                translated[target], sources[target] = (
                    self._convert(rule, variable, value),
                    variable,
                )
            elif translated[target] != value:
                warn(f"{variable} is ignored: {sources.get(target, target)} overrides it")
        self._add_tls_variables(translated, warn)
        return translated, ignored_flags

    def _add_tls_variables(self, environ: dict[str, str], warn: config.Warn) -> None:
        flags = libprocess.tls_flags(environ, warn)
        if flags is None:
            return
        if "tls-cert-file" not in flags:
            raise InvalidValue(
                "LIBPROCESS_SSL_ENABLED", "true", "requires LIBPROCESS_SSL_CERT_FILE"
            )
        for name, value in flags.items():
            target = config.variable_of(self._env_prefix, name)
            if environ.setdefault(target, value) != value:
                warn(f"{target} overrides the LIBPROCESS_SSL_* setting")

    def _variables(self, environ: Mapping[str, str]) -> Iterator[tuple[str, MesosFlag | None, str]]:
        # MESOS_* comes first because it overrides LIBPROCESS_*.
        for variable in sorted(environ, key=lambda each: (not each.startswith(ENV_PREFIX), each)):
            value = environ[variable]
            if libprocess.is_tls_variable(variable):
                continue
            if variable.upper() == _PEER_IP_MATCH:
                yield variable, MesosFlag(variable, note=NOT_ENFORCED, refused=True), value
            elif variable.startswith("LIBPROCESS_"):
                yield variable, self._by_name.get(_LIBPROCESS.get(variable.upper(), "")), value
            elif variable.startswith("MESOS_PY_"):
                rule = self._by_name.get(variable.removeprefix(self._env_prefix).lower())
                if rule is not None and rule.refused:
                    yield variable, rule, value
            elif variable.startswith(ENV_PREFIX):
                name = variable.removeprefix(ENV_PREFIX).lower()
                rule = self._by_name.get(name.removeprefix("no-"))
                yield variable, rule, "false" if name.startswith("no-") else value

    def markdown(self) -> str:
        """Render the rules as a Markdown table. Flags with the same treatment share a row."""
        names: dict[str, list[str]] = {}
        for each in sorted(self.flags, key=lambda each: each.name):
            if each.ours is not None:
                treatment = f"`--{each.ours}`"
            elif each.refused:
                treatment = (
                    "refused" if each.unless == "false" else f"refused unless `{each.unless}`"
                )
            else:
                treatment = "ignored"
            name = f"`{ENV_PREFIX}{each.name.upper()}`" if each.env_only else f"`--{each.name}`"
            names.setdefault(f"{treatment} | {each.note}", []).append(name)
        rows = ["| Mesos | mesos-py | note |", "|---|---|---|"]
        rows += [f"| {', '.join(flags)} | {handling} |" for handling, flags in names.items()]
        return "\n".join(rows) + "\n"

    def _find(self, name: str) -> MesosFlag | None:
        name = name.removeprefix("no-")
        if name in self._booleans:
            return MesosFlag(name, name)  # so that --flag=false also works for native flags
        rule = self._by_name.get(name if name in self._kinds else name.lower().replace("-", "_"))
        if rule is None or rule.env_only:
            return None
        # A flag with the same name in both needs translating only if the value format differs.
        return None if rule.ours == name and rule.convert is None else rule

    def _convert(self, rule: MesosFlag, field: str, value: str) -> str:
        assert rule.ours is not None
        kind = self._kinds[rule.ours].name
        if rule.convert is not path_of:
            value = textfiles.expand_file_uri(field, value)
        if kind in ("number", "duration_s", "percent") and (m := _LOOSE_NUMBER.fullmatch(value)):
            value = f"{Decimal(m[1]):f}{m[2]}"
        try:
            if kind == boolean.name:
                return boolean.show(boolean.parse(value or "true"))
            return value if rule.convert is None else rule.convert(value)
        except ValueError as error:
            raise InvalidValue(field, value, str(error)) from None


def _check_refused(rule: MesosFlag, field: str, value: str) -> MesosFlag:
    """Return the flag to warn about, or raise InvalidValue if its value is refused."""
    if not rule.refused:
        return rule
    try:
        normalized = textfiles.expand_file_uri(field, value).strip().lower()
    except InvalidValue:
        normalized = value  # the refusal is more useful than the read error
    if normalized in _FALSE:
        normalized = "false"
    elif normalized in ("", "1", "yes", "on"):
        normalized = "true"
    if normalized != rule.unless:
        raise InvalidValue(field, "***" if "secret" in value else value, rule.note)
    return replace(rule, note=f"{rule.unless} is the only supported value")


class MesosCommand(config.GroupedCommand):
    """A daemon command that also accepts Mesos flags. Assign `table` after construction."""

    table: Table | None = None
    # The daemon's flags, for commands that check a configuration without importing the daemon.
    flags_class: type[Any] | None = None

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if "--version" in args:
            click.echo(f"mesos-py {VERSION}")
            ctx.exit()
        # Before file:// values are expanded: those do not show in the process list.
        ctx.meta[_META_PASSWORD] = any(map(has_password, args))
        if self.table is not None and not ctx.resilient_parsing:
            args, ctx.meta[_META] = self.table.arguments(args)
        return super().parse_args(ctx, args)


def from_command[C](
    table: Table,
    flags_class: type[C],
    env_prefix: str,
    options: Mapping[str, object],
    environ: Mapping[str, str],
    warn: config.Warn = config.print_warning,
) -> tuple[C, list[MesosFlag]]:
    """Load flags, including Mesos environment variables. Also return the ignored Mesos flags."""
    translated, ignored_flags = table.environment(environ, warn)
    context = click.get_current_context(silent=True)
    meta = context.meta if context is not None else {}
    if meta.get(_META_PASSWORD):
        warn(PASSWORD_WARNING)
    flags = config.from_command(
        flags_class, env_prefix, options, translated, file_uris=True, warn=warn
    )
    return flags, [*meta.get(_META, []), *ignored_flags]


class _Ports(Protocol):
    @property
    def port(self) -> int: ...
    @property
    def http_port(self) -> int: ...


def grpc_port(flags: _Ports, warn: config.Warn) -> int:
    """Return the gRPC port, allowing for a Mesos command line with --port=5050 or --port=5051."""
    defaults: dict[str, Any] = {each.name: each.default for each in config.flags_of(type(flags))}
    if not flags.port == flags.http_port == defaults["http-port"]:
        return flags.port
    warn(f"--port {flags.port} is the HTTP port, so gRPC listens on {defaults['port']}")
    return int(defaults["port"])


def tell(useless: Sequence[MesosFlag], warnings: Sequence[str] = ()) -> None:
    """Log ignored flags and other warnings about settings. Call it after logging is set up."""
    for each in useless:
        log.warning("ignoring unsupported Apache Mesos flag", flag=each.name, why=each.note)
    for warning in warnings:
        log.warning("check the configuration", why=warning)


__all__ = [
    "NOT_ENFORCED",
    "MesosCommand",
    "MesosFlag",
    "Table",
    "as_texts",
    "from_command",
    "grpc_port",
    "ignored",
    "path_of",
    "refused",
    "tell",
]
