"""Click options and parameter types shared by several subcommands."""

from __future__ import annotations

import contextlib
import functools
import os
import sys
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, Concatenate, Final

import click
from click.core import ParameterSource

from mesos_py.base import master_address
from mesos_py.base.backoff import ELECTION_TIMEOUT_S
from mesos_py.cli import bare_numbers, process
from mesos_py.config import textfiles
from mesos_py.config.types import Kind, duration_s, resource_size, size_bytes
from mesos_py.errors import InvalidValue, MasterUnreachable

if TYPE_CHECKING:
    from mesos_py.json_client import JsonClient
    from mesos_py.operator import OperatorClient


MASTER_VARIABLE: Final = master_address.MASTER_VARIABLE
DEFAULT_TIMEOUT: Final = "10s"
_SANDBOX_IN_IMAGE: Final = "/mnt/mesos/sandbox"


if TYPE_CHECKING:
    _ParamType = click.ParamType[Any]
else:  # Not generic in older versions of click.
    _ParamType = click.ParamType


class KindType(_ParamType):
    """An adapter that exposes a daemon flag type (`Kind`) as a click parameter type.

    `note` may comment on a valid value as it was typed.
    """

    def __init__(
        self,
        kind: Kind[Any],
        note: Callable[[click.Context, click.Parameter, object], object] | None = None,
    ) -> None:
        self.name = kind.metavar
        self._kind, self._note = kind, note

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        try:
            result = self._kind.read(value)
        except InvalidValue as error:
            self.fail(f"{value!r} {error.reason}", param, ctx)
        except ValueError as error:
            self.fail(f"{value!r} {self._kind.explain(error)}", param, ctx)
        if self._note and ctx and param:
            self._note(ctx, param, value)
        return result


DURATION: Final = KindType(duration_s)
TIME_LIMIT: Final = KindType(duration_s, bare_numbers.note_time_limit)

dry_run_option: Final = click.option(
    "--dry-run", is_flag=True, help="Only say what this would do, as the console's dialog does."
)
MEGABYTES: Final = KindType(resource_size, bare_numbers.note_size)
SIZE: Final = KindType(size_bytes)


def expand_file_uri(ctx: click.Context, param: click.Parameter, value: str | None) -> str | None:
    """Replace file://PATH by the content of the file; use as an option's callback."""
    if value is None or ctx.resilient_parsing:
        return value
    content = textfiles.expand_file_uri(param.opts[0], value)
    if value and not content:
        raise InvalidValue(param.opts[0], value, "is an empty file")
    return content


def _identity_master() -> str | None:
    from mesos_py.security.defaults import Defaults

    return Defaults.from_environment().master or None


def _resolve_master(ctx: click.Context, param: click.Parameter, value: str | None) -> str | None:
    # Do not use click's `default`. It yields a plain string, which counts as an explicit address.
    if value is None:
        return _identity_master()
    if master := expand_file_uri(ctx, param, value):
        from mesos_py.security.logins.lookup import talking_to

        ctx.with_resource(talking_to(master))
    return master


def _identity_role() -> str:
    from mesos_py.security.defaults import default_role

    return default_role()


def master_option[F: Callable[..., Any]](function: F) -> F:
    """Add --master to a command. Its value is None if no master is configured."""
    return click.option(
        "--master",
        metavar="HOST:PORT[,...]|zk[+tls]://...",
        envvar=MASTER_VARIABLE,
        callback=_resolve_master,
        help=f"Master address.  [environment: {MASTER_VARIABLE}; default: the identity's, or "
        f"{master_address.DEFAULT_MASTER}]",
    )(function)


role_option: Final = click.option(
    "--role", default=_identity_role, help="Role to run under.  [default: the identity's, or *]"
)
priority_option: Final = click.option(
    "--priority",
    type=int,
    default=0,
    metavar="N",
    help="Rank among your own work in the role, from -1000 to 1000. A higher priority starts first "
    "and preempts a lower one.  [default: 0]",
)
timeout_option: Final = click.option(
    "--timeout",
    "timeout_s",
    type=DURATION,
    default=DEFAULT_TIMEOUT,
    show_default=True,
    help="Timeout for requests to the master. If omitted, also wait for a leader election.",
)
json_option: Final = click.option(
    "--json", "as_json", is_flag=True, help="Print an array of JSON objects."
)
label_option: Final = click.option(
    "--label", "labels", multiple=True, metavar="KEY=VALUE", help="Reservation label. Repeatable."
)


def environ_with_master(env_prefix: str) -> dict[str, str]:
    """Return a copy of the environment in which `{env_prefix}MASTER` defaults to MESOS_PY_MASTER.

    This is for commands that declare their flags with `mesos_py.config.flags`.
    """
    environ = dict(os.environ)
    if environ.get(MASTER_VARIABLE):
        master = textfiles.expand_file_uri(MASTER_VARIABLE, environ[MASTER_VARIABLE])
        environ.setdefault(f"{env_prefix}MASTER", master)
    return environ


def open_master(master: str | None, timeout_s: float) -> OperatorClient:
    """Open a client. It waits out a leader election unless --timeout was given."""
    from mesos_py.operator import OperatorClient

    return _open(OperatorClient, master, timeout_s)


def _open_for_queries(master: str | None, timeout_s: float) -> JsonClient:
    from mesos_py.json_client import JsonClient

    return _open(JsonClient, master, timeout_s)


def _open[T](kind: Callable[..., T], master: str | None, timeout_s: float) -> T:
    ctx = click.get_current_context(silent=True)
    waits = ctx is not None and ctx.get_parameter_source("timeout_s") is ParameterSource.DEFAULT
    client = kind(
        master or None,
        timeout_s=timeout_s,
        election_timeout_s=ELECTION_TIMEOUT_S if waits else 0.0,
    )
    process.resume_gc()
    return client


def with_master[**P, T](function: Callable[Concatenate[OperatorClient, P], T]) -> Callable[..., T]:
    """Decorate a command to add --master and --timeout and pass it an open client."""
    return _with_client(open_master, function)


def with_json_client[**P, T](function: Callable[Concatenate[JsonClient, P], T]) -> Callable[..., T]:
    """Decorate a command like `with_master`, but pass it a client that starts more quickly."""
    return _with_client(_open_for_queries, function)


def _with_client[T](
    connect: Callable[[str | None, float], Any], function: Callable[..., T]
) -> Callable[..., T]:
    @master_option
    @timeout_option
    @functools.wraps(function)
    def command(master: str | None, timeout_s: float, **options: Any) -> T:
        with connect(master, timeout_s) as client, naming_the_default(master):
            return function(client, **options)

    return command


@contextlib.contextmanager
def naming_the_default(master: str | None) -> Iterator[None]:
    """Add a hint about --master to MasterUnreachable errors when the default address was used."""
    try:
        yield
    except MasterUnreachable as error:
        if master:
            raise
        hint = "If your cluster has Unix logins, run `mesos-py login USER@LOGIN_HOST`"
        if os.environ.get("MESOS_SANDBOX") == _SANDBOX_IN_IMAGE:
            hint = (
                "A task with an image has no Unix login; use a task without an image, or set "
                "MESOS_PY_IDENTITY to a directory with an issued identity"
            )
        elif sys.platform == "linux" and os.geteuid() == 0:
            from mesos_py.security import current_masters
            from mesos_py.security.logins import lookup

            if lookup.is_root_on_master():
                hint = "See `systemctl status mesos-py-master`, or run `mesos-py setup hosts`"
            else:
                hint = current_masters.advice_for_root() or hint
        raise MasterUnreachable(
            f"{error.message} (the default address; use --master or set {MASTER_VARIABLE}). {hint}",
            **error.fields,
        ) from error
