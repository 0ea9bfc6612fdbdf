"""Find the authorization checks in the source code's syntax trees."""

from __future__ import annotations

import ast
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from enum import StrEnum, auto
from pathlib import Path
from typing import Final

from tools.mutants.switch import DECISIONS

PACKAGES: Final = ("master", "agent", "frameworks", "mesos_py")
AUTHORIZER: Final = "mesos_py/security/authorization/authorizer.py"
# Files to skip: the authorizer itself, and code that writes or describes a policy without enforcing
# it.
_NOT_ENFORCING: Final = re.compile(
    r"mesos_py/(cli/|security/(authority|authorization/(acl_file|actions|authorizer|grants|rights))\.py)"
    r"|master/api/metrics/protections\.py"
)
# These decide whom a master may sign for. A mistake there could create an administrator.
_SIGNING_RULES: Final = ("mesos_py/security/tls/chains.py", "mesos_py/security/joining/issuer.py")
# Only modules that contain one of these words are parsed.
_RELEVANT: Final = re.compile(
    r"[cC]aller|Action\b|[aA]uthoriz|\bView\b|[dD]isclosure|Visibility|\.principal|Forbidden"
    r"|\.(may_|admit|view\b)|readable_|require_|import.*(access|permissions|rights)|access.* import"
)

# The `Caller` methods that make authorization decisions. `hold` and `denied` are handled
# separately.
CALLER_DECISIONS: Final = frozenset({"may", "may_all", "require", "recheck"})
# Classes whose methods filter what a caller sees.
_VIEWS: Final = frozenset({"Visibility", "Disclosure"})
# Include `View`, because the agent's core refers to `Visibility` only through that base class.
_VIEW_TYPES: Final = _VIEWS | {"View"}
# These patterns identify authorization helpers by module path or by function name. If such a
# function contains an authorization check, each call to the function counts as a check too.
_HELPER_MODULE: Final = re.compile(r"/(access|permissions|visibility|rights|launches)(\.py|/)")
_HELPER_NAME: Final = re.compile(r"authoriz|^_?(require|may|hide|admit|readable|is_visible)(_|$)")
_ACTION: Final = "authorization.actions.Action"
_NAMES_A_PERMISSION: Final = re.compile(r"caller|authorizer|Action\.|\(action[,)]")
_SUBJECTS: Final = ("principal", "owner", "user")
_OWNER_TESTS: Final = (ast.Eq, ast.In)
_STRANGER_TESTS: Final = (ast.NotEq, ast.NotIn)


class Kind(StrEnum):
    """How a check is disabled. Each value except PROPERTY names a function in `switch.py`."""

    CALL = auto()
    PROPERTY = auto()
    ACTION = auto()
    HOLD = auto()
    ROUTE = auto()
    ALLOWS = auto()
    REFUSES = auto()


@dataclass(frozen=True)
class Check:
    """One place where a request can be denied."""

    path: str
    line: int
    function: str
    kind: Kind
    source: str
    # The members of `Action` that the check names.
    actions: frozenset[str]
    node: ast.expr = field(compare=False, repr=False)

    def __str__(self) -> str:
        return f"{self.path}:{self.line} {self.function}: {self.source}"


class Module:
    """A parsed source file."""

    def __init__(self, path: str, text: str) -> None:
        self.path = path
        self.tree = ast.parse(text, path)
        self.nodes: list[ast.AST] = [self.tree]
        self.parents: dict[ast.AST, ast.AST] = {}
        for node in self.nodes:
            for child in ast.iter_child_nodes(node):
                if not isinstance(child, ast.expr_context):
                    self.parents[child] = node
                    self.nodes.append(child)
        # The fully qualified name of each name that was imported with `from`.
        self.imports = {
            alias.asname or alias.name: f"{node.module}.{alias.name}"
            for node in self.nodes
            if isinstance(node, ast.ImportFrom)
            for alias in node.names
        }
        self.name = path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")
        self.package = path.partition("/")[0]
        # The uses of each function by its dotted name, and of each method by "PACKAGE:NAME".
        self.uses: dict[str, list[ast.expr]] = defaultdict(list)
        for node in self.nodes:
            if isinstance(node, ast.Name | ast.Attribute) and isinstance(node.ctx, ast.Load):
                self.uses[self.resolve(node) or f"{self.package}:{_last_name(node)}"].append(node)

    def ancestors(self, node: ast.AST) -> Iterator[ast.AST]:
        while node in self.parents:
            yield (node := self.parents[node])

    def scope(self, node: ast.AST) -> list[str]:
        """Return the names of the classes and functions around a node, outermost first."""
        named = (ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)
        return [each.name for each in self.ancestors(node) if isinstance(each, named)][::-1]

    def call_of(self, node: ast.AST) -> ast.Call | None:
        """Return the call in which `node` is the function, if there is one."""
        parent = self.parents.get(node)
        return parent if isinstance(parent, ast.Call) and parent.func is node else None

    def resolve(self, node: ast.AST) -> str:
        """Return the dotted name of `name` or `module.name`, or "" for anything else."""
        match node:
            case ast.Name(id=name):
                return self.imports.get(name, f"{self.name}.{name}")
            case ast.Attribute(value=ast.Name(id=name)) if name in self.imports:
                return f"{self.imports[name]}.{node.attr}"
        return ""


def read_modules(root: Path, relevant: re.Pattern[str] = _RELEVANT) -> list[Module]:
    """Parse the source files that match `relevant`."""
    found = []
    for file in sorted(each for name in PACKAGES for each in (root / name).rglob("*.py")):
        path, text = file.relative_to(root).as_posix(), file.read_text()
        if not _NOT_ENFORCING.match(path) and relevant.search(text):
            found.append(Module(path, text))
    return found


def discover(modules: list[Module]) -> list[Check]:
    """Return the checks of all modules, in the order of the source."""
    search = _Search(modules)
    return [
        _describe(module, node, kind)
        for module in modules
        for node, kind in sorted(
            search.found[module].items(), key=lambda each: (each[0].lineno, each[0].col_offset)
        )
    ]


class _Search:
    """A search for the authorization checks in modules. The results are in `found`."""

    def __init__(self, modules: list[Module]) -> None:
        self.found: dict[Module, dict[ast.expr, Kind]] = {each: {} for each in modules}
        self._view_members = dict(_view_members(modules))
        self._view_names = _VIEWS | {name for each in modules for name in _view_names(each)}
        self._routes = {name for each in modules for name in _route_permissions(each)}
        self._helpers: set[str] = set()
        for module, found in self.found.items():
            for node in module.nodes:
                if isinstance(node, ast.expr) and (kind := self._kind_of(module, node)):
                    found[node] = kind
            self._add_refusals(module)
        while self._add_helper_calls():
            pass
        for module in modules:
            self._drop_repeated_refusals(module)
            self._add_actions(module)

    def _kind_of(self, module: Module, node: ast.expr) -> Kind | None:
        parent = module.parents[node]
        if isinstance(node, ast.Compare):
            return _ownership_test(node)
        if isinstance(node, ast.Call):
            return Kind.ROUTE if module.resolve(node.func) in self._routes else None
        # The first argument of `concealed` says whether the real error may be shown.
        is_first = isinstance(parent, ast.Call) and parent.args[:1] == [node]
        if is_first and _last_name(parent) == "concealed":
            return Kind.ALLOWS
        if not isinstance(node, ast.Name | ast.Attribute) or not isinstance(node.ctx, ast.Load):
            return None
        call = module.call_of(node)
        if call is None and module.resolve(node) in self._routes:
            return Kind.ROUTE
        if isinstance(node, ast.Attribute):
            return _decision(node, call) or self._filter(module, node)
        # Skip `Visibility(...).method()`, because the method call already counts as a check.
        is_kept = call and call.args and not isinstance(module.parents[call], ast.Attribute)
        return Kind.CALL if node.id == "Visibility" and is_kept else None

    def _filter(self, module: Module, node: ast.Attribute) -> Kind | None:
        """Classify the use of a member of `Visibility` or `Disclosure`."""
        kind = self._view_members.get((module.package, node.attr))
        if _last_name(node.value) == "self":
            is_view = not _VIEWS.isdisjoint(module.scope(node))
            return kind if is_view and kind is not Kind.ALLOWS else None
        return kind if _last_name(node.value).lstrip("_") in self._view_names else None

    def _add_refusals(self, module: Module) -> None:
        """Record each `if` condition that leads to denying a request as a check."""
        found = self.found[module]
        for node in module.nodes:
            if isinstance(node, ast.If):
                match node.test:
                    case ast.BoolOp(op=ast.Or(), values=reasons):
                        pass
                    case _:
                        reasons = [node.test]
                for reason in reasons:
                    if _is_refusal(module, reason, node.body[-1]):
                        found.setdefault(reason, Kind.REFUSES)

    def _drop_repeated_refusals(self, module: Module) -> None:
        """Drop the `if` conditions that contain another check, to avoid duplicate mutants."""
        found = self.found[module]
        for node, kind in list(found.items()):
            if kind is Kind.REFUSES and sum(each in found for each in ast.walk(node)) > 1:
                del found[node]

    def _add_helper_calls(self) -> bool:
        """Record calls to helpers that wrap checks. Return whether a new helper was found."""
        helpers = {
            name
            for module, found in self.found.items()
            for node in found
            for name in _helpers_around(module, node)
        }
        new, self._helpers = helpers - self._helpers, helpers
        for module, found in self.found.items():
            for name in new & module.uses.keys():
                for node in module.uses[name]:
                    found.setdefault(node, Kind.CALL)
        return bool(new)

    def _add_actions(self, module: Module) -> None:
        """Record each `Action.NAME` as a check, unless it is just the argument of another check."""
        found = self.found[module]
        for node in _actions_in(module, module.nodes):
            parent = module.parents[node]
            if isinstance(parent, ast.Call):
                is_only = len(list(_actions_in(module, parent.args))) == 1
                if _last_name(parent) == "denied" or (is_only and parent.func in found):
                    continue
            found[node] = Kind.ACTION


def _last_name(node: ast.AST) -> str:
    """Return the name that an expression ends with, such as `c` for `a.b.c(x)`."""
    match node:
        case ast.Name(id=name) | ast.Attribute(attr=name):
            return name
        case ast.Call(func=inner) | ast.NamedExpr(target=inner):
            return _last_name(inner)
    return ""


def _actions_in(module: Module, nodes: Iterable[ast.AST]) -> Iterator[ast.Attribute]:
    for node in nodes:
        if isinstance(node, ast.Attribute) and module.resolve(node.value).endswith(_ACTION):
            yield node


def _decision(node: ast.Attribute, call: ast.Call | None) -> Kind | None:
    """Return the kind of check if `node` names an authorization method, or else None."""
    if node.attr == "requires":
        return Kind.CALL if call else None
    if node.attr not in (*CALLER_DECISIONS, *DECISIONS, "hold"):
        return None
    # Unrelated classes also have members with these three names.
    is_common = node.attr in ("hold", "decide", "require")
    if is_common and not _NAMES_A_PERMISSION.search(ast.unparse(call or node)):
        return None
    return Kind.HOLD if node.attr == "hold" else Kind.CALL


def _ownership_test(node: ast.Compare) -> Kind | None:
    """Classify an ownership check: a comparison of principals, or a `user in list` test."""
    operator, right = node.ops[0], node.comparators[0]
    attributes = {each.attr for each in ast.walk(node) if isinstance(each, ast.Attribute)}
    subject, is_search = _last_name(node.left), isinstance(operator, ast.In | ast.NotIn)
    if isinstance(right, ast.Constant) or (is_search and subject not in _SUBJECTS):
        return None
    if "principal" not in attributes and not (is_search and subject == "user"):
        return None
    if isinstance(operator, _OWNER_TESTS):
        return Kind.ALLOWS
    return Kind.REFUSES if isinstance(operator, _STRANGER_TESTS) else None


def _is_refusal(module: Module, condition: ast.expr, last: ast.stmt) -> bool:
    """Return whether an `if` whose body ends with `last` denies the request."""
    if not isinstance(last, ast.Raise | ast.Return):
        return False
    if "denied" in map(_last_name, ast.walk(last)):
        return True
    asks_helper = any(
        _HELPER_MODULE.search(module.resolve(each.func).replace(".", "/"))
        for each in ast.walk(condition)
        if isinstance(each, ast.Call) and _last_name(each) in module.imports
    )
    if isinstance(last, ast.Return):
        return asks_helper and isinstance(condition, ast.UnaryOp)
    error = _last_name(last.exc or last)
    if error == "Unauthenticated" and module.path in _SIGNING_RULES:
        return True
    return asks_helper or error.endswith(("Forbidden", "Denied"))


def _helpers_around(module: Module, node: ast.AST) -> Iterator[str]:
    """Yield the name of the function around a check, if it is an authorization helper."""
    for function in module.ancestors(node):
        # Skip coroutines and decorated functions such as context managers, whose checks run only
        # after the call has returned.
        if isinstance(function, ast.FunctionDef) and not function.decorator_list:
            is_named = _HELPER_NAME.search(function.name)
            parent = module.parents[function]
            if isinstance(parent, ast.ClassDef):
                is_known = parent.name in ("Caller", *_VIEWS) or function.name in CALLER_DECISIONS
                if is_named and not is_known:
                    yield f"{module.package}:{function.name}"
            elif isinstance(parent, ast.Module):
                is_helper = is_named or _HELPER_MODULE.search(module.path)
                if is_helper and not _returns_function(function):
                    yield f"{module.name}.{function.name}"


def _returns_function(function: ast.FunctionDef) -> bool:
    """Return whether a function builds a `Rule` or an `Access`.

    Such a function makes no authorization decision itself, so calls to it are not checks. The
    `Action` values that are passed to it are treated as checks instead.
    """
    return function.returns is not None and _last_name(function.returns) in ("Rule", "Access")


def _view_members(modules: list[Module]) -> Iterator[tuple[tuple[str, str], Kind]]:
    """Yield ((package, name), kind) for each filtering member of `Visibility` and `Disclosure`."""
    for module in modules:
        package = module.package
        for node in module.tree.body:
            if isinstance(node, ast.ClassDef) and node.name in _VIEWS:
                yield (package, "everything"), Kind.ALLOWS
                for each in node.body:
                    if isinstance(each, ast.FunctionDef) and not each.name.startswith("__"):
                        decorators = set(map(_last_name, each.decorator_list))
                        if "classmethod" not in decorators:
                            kind = Kind.PROPERTY if "property" in decorators else Kind.CALL
                            yield (package, each.name), kind


def _view_names(module: Module) -> Iterator[str]:
    """Yield the names of variables, attributes and functions whose type is in `_VIEW_TYPES`."""
    for node in module.nodes:
        match node:
            case ast.arg(arg=name, annotation=hint) | ast.FunctionDef(name=name, returns=hint):
                if hint is not None and _last_name(hint) in _VIEW_TYPES:
                    yield name
            case ast.AnnAssign(target=target, annotation=hint) if _last_name(hint) in _VIEW_TYPES:
                yield _last_name(target)
            case ast.Assign(targets=[target], value=value):
                pairs: Iterable[tuple[ast.expr, ast.expr]] = [(target, value)]
                if isinstance(target, ast.Tuple) and isinstance(value, ast.Tuple):
                    pairs = zip(target.elts, value.elts, strict=False)
                for left, right in pairs:
                    if _last_name(right) in _VIEWS and _last_name(left):
                        yield _last_name(left)


def _route_permissions(module: Module) -> Iterator[str]:
    """Yield the constants and functions that give an HTTP route an `Access` with an action."""
    for node in module.tree.body:
        match node:
            case ast.AnnAssign(target=ast.Name(id=name), value=ast.Call()) | ast.FunctionDef(name):
                for call in (each for each in ast.walk(node) if isinstance(each, ast.Call)):
                    if _last_name(call) == "Access" and any(_actions_in(module, call.args)):
                        yield f"{module.name}.{name}"


def _describe(module: Module, node: ast.expr, kind: Kind) -> Check:
    shown: ast.AST = module.call_of(node) or node
    if kind is not Kind.CALL and isinstance(parent := module.parents[node], ast.Call):
        suffix = f" in {ast.unparse(parent.func)}(...)" if shown is node else ""
    else:
        suffix = ""
    return Check(
        module.path,
        node.lineno,
        ".".join(module.scope(node)) or "<module>",
        kind,
        ast.unparse(shown) + suffix,
        frozenset(each.attr for each in _actions_in(module, ast.walk(shown))),
        node,
    )
