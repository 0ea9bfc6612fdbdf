"""The Jinja dialect of task templates, and the static checks that run before rendering."""

from __future__ import annotations

import base64
import shlex
from collections.abc import Iterator
from typing import Any, Final, NamedTuple
from urllib.parse import quote

from jinja2 import StrictUndefined, TemplateSyntaxError, Undefined, nodes, pass_context
from jinja2.runtime import Context
from jinja2.sandbox import SandboxedEnvironment

from mesos_py.base.spelling import did_you_mean

MAX_BRACKETS: Final = 20
MAX_DEPTH: Final = 60
_LOOKUPS: Final = ("endpoint", "endpoints")
_VALUES: Final = ("job", "index", "host", "ports", "env", "secrets")
_ENDPOINT_FIELDS: Final = ("address", "host", "port", "index", "ports")
_GUARDS: Final = ("default", "d", "defined", "undefined")
# The nodes with a child that may never be evaluated, or whose value may never be used.
_BRANCHES: Final = (
    nodes.If,
    nodes.CondExpr,
    nodes.And,
    nodes.Or,
    nodes.For,
    nodes.Macro,
    nodes.Assign,
)
# Jinja defines these names inside loops, macros and blocks.
_IMPLICIT: Final = ("loop", "caller", "varargs", "kwargs", "self")


class References(NamedTuple):
    """The jobs, ports and secrets that a template refers to.

    Attributes:
        jobs: The jobs whose endpoints the template reads.
        required: The subset of `jobs` that must have a ready endpoint.
        ports: The (job, port name) pairs that the template looks up.
        keys: Each lookup in `ports`, `secrets` or `env` that has no fallback, as a tuple of the
            variable's name, the key and the line number.
        always_read: The keys of `env` that the template reads outside any condition.
    """

    jobs: frozenset[str]
    required: frozenset[str]
    ports: frozenset[tuple[str, str]]
    keys: tuple[tuple[str, str, int], ...]
    always_read: frozenset[str] = frozenset()


class _Environment(SandboxedEnvironment):
    def getattr(self, obj: Any, attribute: str) -> Any:
        # Look up keys before attributes, so that `ports.update` is the port named "update" and not
        # the dict method.
        if isinstance(obj, dict):
            if attribute in obj:
                return obj[attribute]
            if not hasattr(obj, attribute):
                hint = did_you_mean(attribute, [each for each in obj if isinstance(each, str)])
                return self.undefined(f"{attribute!r} is undefined{hint}")
        return super().getattr(obj, attribute)


# `pass_context` stops Jinja from evaluating constant output at compile time, where an error would
# have no line number.
@pass_context
def _printable(_: Context, value: object) -> object:
    """Refuse a value that would print as a memory address, which differs in each rendering."""
    if not isinstance(value, Undefined) and (callable(value) or isinstance(value, Iterator)):
        raise TypeError(
            "cannot print a function or a sequence; call it, or add `| join` or `| list`"
        )
    return value


ENVIRONMENT: Final = _Environment(
    undefined=StrictUndefined,
    keep_trailing_newline=True,
    optimized=False,
    finalize=_printable,
    extensions=["jinja2.ext.loopcontrols"],
)
# Remove the random functions. Their output would change at every rendering, and each change can
# restart or signal the task.
del ENVIRONMENT.filters["random"], ENVIRONMENT.globals["lipsum"]
ENVIRONMENT.filters.update(
    b64encode=lambda value: base64.b64encode(str(value).encode(errors="surrogateescape")).decode(),
    shellquote=lambda value: shlex.quote(str(value)),
    urlquote=lambda value: quote(str(value), safe=""),
)


def references_of(text: str) -> References:
    """Check a template without evaluating any of it. Raises TemplateSyntaxError."""
    found = _nodes_of(text)
    _check_names(found)
    _check_endpoint_fields(found)
    lookups = {id(n): n for n in found if isinstance(n, nodes.Name) and n.name in _LOOKUPS}
    named: dict[str, set[str]] = {each: set() for each in _LOOKUPS}
    ports = set()
    # A template may shadow `endpoint`, for example with a loop variable.
    assigned = {each.name for each in lookups.values() if each.ctx != "load"}
    for call in (each for each in found if isinstance(each, nodes.Call)):
        if (function := lookups.pop(id(call.node), None)) is not None:
            match call.args:
                case [nodes.Const(value=str(job)), *rest]:
                    named[function.name].add(job)
                    ports |= {(job, str(e.value)) for e in rest if isinstance(e, nodes.Const)}
                case _:
                    raise _needs_literal(function)
    if stray := [each for each in lookups.values() if each.name not in assigned]:
        raise _needs_literal(stray[0])
    jobs = frozenset().union(*named.values())
    return References(
        jobs, frozenset(named["endpoint"]), frozenset(ports), _keys_in(found), _always_read(found)
    )


def _always_read(found: list[nodes.Node]) -> frozenset[str]:
    # `found` lists each node before its children.
    optional: set[int] = set()
    for node in found:
        if id(node) in optional or getattr(node, "name", "") in _GUARDS:
            optional.update(map(id, node.iter_child_nodes()))
        elif isinstance(node, _BRANCHES):
            optional.update(map(id, node.iter_child_nodes(exclude=("test", "left", "iter"))))
    keys = (_key_of(node) for node in found if id(node) not in optional)
    return frozenset(key[1] for key in keys if key and key[0] == "env")


def _check_endpoint_fields(found: list[nodes.Node]) -> None:
    """Refuse a mistyped field of `endpoint(...)`, or of a loop variable over `endpoints(...)`."""

    def calls(node: nodes.Node, function: str) -> bool:
        return isinstance(node, nodes.Call) and getattr(node.node, "name", "") == function

    loops = {id(n.target) for n in found if isinstance(n, nodes.For) and calls(n.iter, "endpoints")}
    stored = [n for n in found if isinstance(n, nodes.Name) and n.ctx != "load"]
    names = {n.name for n in stored} - {n.name for n in stored if id(n) not in loops} - {*_VALUES}
    guards = (n for n in found if isinstance(n, nodes.Test | nodes.Filter))
    guarded = {getattr(n.node, "attr", "") for n in guards if n.name in _GUARDS}
    known = {*_ENDPOINT_FIELDS, *dir(dict), *guarded}
    for each in (n for n in found if isinstance(n, nodes.Getattr) and n.attr not in known):
        owner = each.node
        if calls(owner, "endpoint") or (isinstance(owner, nodes.Name) and owner.name in names):
            hint = did_you_mean(each.attr, _ENDPOINT_FIELDS)
            raise TemplateSyntaxError(f"an endpoint has no field {each.attr!r}{hint}", each.lineno)


def _keys_in(found: list[nodes.Node]) -> tuple[tuple[str, str, int], ...]:
    uses, guarded, tables = [], set(), {"ports", "secrets", "env"}
    for node in found:
        match node:
            case nodes.Test() | nodes.Filter(name="default" | "d"):
                guarded.add(_key_of(node.node))
            case nodes.Call(
                node=nodes.Getattr(node=nodes.Name(name=name), attr="get"),
                args=[nodes.Const(value=key), *_],
            ):
                guarded.add((name, key))
            # Do not check a table's keys if the template shadows its name or tests it with `in`.
            case (
                nodes.Name(name=name, ctx="store" | "param")
                | nodes.Operand(expr=nodes.Name(name=name))
            ):
                tables.discard(name)
            case _ if key := _key_of(node):
                uses.append((*key, node.lineno))
    return tuple(each for each in uses if each[0] in tables and each[:2] not in guarded)


def _key_of(node: nodes.Node | None) -> tuple[str, str] | None:
    match node:
        case nodes.Getattr(node=nodes.Name(name=table), attr=key) if not hasattr(dict, key):
            return table, key
        case nodes.Getitem(node=nodes.Name(name=table), arg=nodes.Const(value=str(key))):
            return table, key
    return None


def _needs_literal(function: nodes.Name) -> TemplateSyntaxError:
    text = f'write the name of the job in quotes, as in {function.name}("shop/db")'
    return TemplateSyntaxError(text, function.lineno)


def _nodes_of(text: str) -> list[nodes.Node]:
    """Parse a template and return its syntax nodes.

    Nesting has fixed limits, so that validity does not depend on the caller's stack depth.
    """
    brackets = 0
    for line, kind, token in ENVIRONMENT.lex(text):
        if kind == "operator":
            brackets += (token in "([{") - (token in ")]}")
        if brackets > MAX_BRACKETS:
            raise TemplateSyntaxError(f"more than {MAX_BRACKETS} brackets are open", line)
    too_deep = f"is nested more than {MAX_DEPTH} levels deep"
    found: list[nodes.Node] = []
    try:
        level = list(ENVIRONMENT.parse(text).body)
    except RecursionError:
        raise TemplateSyntaxError(too_deep, 1) from None
    except ValueError:
        raise TemplateSyntaxError("has a number with too many digits", 1) from None
    for _ in range(MAX_DEPTH):
        found += level
        level = [child for each in level for child in each.iter_child_nodes()]
    if level:
        raise TemplateSyntaxError(too_deep, level[0].lineno or 1)
    return found


def _check_names(found: list[nodes.Node]) -> None:
    known = {*_LOOKUPS, *_VALUES, *_IMPLICIT, *ENVIRONMENT.globals}
    known.update(each.name for each in found if isinstance(each, nodes.Macro))
    known.update(n.name for n in found if isinstance(n, nodes.Name) and n.ctx != "load")
    for node in found:
        match node:
            case nodes.Include() | nodes.Extends() | nodes.Import() | nodes.FromImport():
                problem = "a template cannot read other files"
            case nodes.Filter(name=name) if name not in ENVIRONMENT.filters:
                problem = f"no filter is named {name!r}{did_you_mean(name, ENVIRONMENT.filters)}"
            case nodes.Test(name=name) if name not in ENVIRONMENT.tests:
                problem = f"no test is named {name!r}{did_you_mean(name, ENVIRONMENT.tests)}"
            case nodes.Name(name=name) if name not in known:
                hint = f"; for a variable, write env.{name}" if name.isupper() else ""
                problem = f"{name!r} is undefined{hint or did_you_mean(name, known)}"
            case _:
                continue
        raise TemplateSyntaxError(problem, node.lineno)
