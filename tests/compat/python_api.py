"""Recording and checking of the Python API.

A snapshot section is a module, or `package.*` for types that the API returns or passes to
plug-ins; those keep their names but may move within the package. Entries look like this::

    NAME                      a constant, attribute or property
    Class.method(self, a, b=) a callable; `=` marks an optional parameter
    function(a) async         a coroutine function
    Class < Base              a base class
    Class ! first second      the abstract methods; a new one would break existing subclasses
"""

import ast
import dis
import enum
import importlib
import inspect
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from types import ModuleType
from typing import Any

import mesos_py
from tests.compat import release, snapshot

# The tree under inspection: the release while recording, the checkout while testing.
SOURCE = Path(mesos_py.__file__).parents[1]
PACKAGES = ("mesos_py", "master", "agent", "frameworks")

_STABILITY_PAGE = Path(__file__).resolve().parents[2] / "docs/reference/stability.md"

# Public in full since 0.1.0, like every module of mesos_py in that release.
_PUBLIC_MODULES = (
    "agent.isolation.base",
    "frameworks.mapreduce",
    "frameworks.mapreduce.api",
    "frameworks.rdd",
    "frameworks.rdd.errors",
    "master.allocator.base",
)
_PUBLIC_NAMES = {
    "frameworks.mapreduce.data.inputs": ["InputFile"],
    "frameworks.mapreduce.data.locations": ["Block", "Locator"],
    "frameworks.rdd.pairs": ["ResultIterable"],
}
_RELATED_TYPES = {
    "frameworks.mapreduce": [
        "JobView",
        "PhaseView",
        "TaskView",
        "AttemptView",
        "Trouble",
        "Failure",
        "JobSpec",
        "Program",
        "Shipped",
    ],
    "frameworks.rdd": ["BoundedFloat", "Partitioner"],
}
_PROTOCOL_METHOD = re.compile(
    r"__(a?(enter|exit|iter|next)|[gs]etitem|len|bool|call|contains|[ir]?(add|sub|mul|and|or)"
    r"|[lg][te]|truediv|await)__"
)


@cache
def sources(package: str) -> dict[str, str]:
    """Map the name of each module in `package` to its source text."""
    return {
        ".".join(path.relative_to(SOURCE).with_suffix("").parts).removesuffix(
            ".__init__"
        ): path.read_text()
        for path in sorted(SOURCE.joinpath(*package.split(".")).rglob("*.py"))
    }


def declared_modules() -> dict[str, str]:
    """Read the stability page's table of public modules, and the release that added each."""
    section = _STABILITY_PAGE.read_text().split("### Public modules\n")[1].split("\n#")[0]
    return {
        module: version
        for version, cell in re.findall(r"^\| (\d[\d.]+) \|(.*)", section, re.MULTILINE)
        for module in re.findall(r"`([\w.]+)`", cell)
    }


def _public_modules(version: str) -> list[str]:
    if version == release.FIRST:
        return [name for name in sources("mesos_py") if not name.endswith("__main__")]
    # The first snapshot covers the command line's modules. Their later names are internal.
    first = [
        importlib.import_module(name).__name__
        for name in snapshot.read(release.FIRST, "python_api")
        if name.partition(".")[0] == "mesos_py" and not name.startswith("mesos_py.cli")
    ]
    versions = list(release.RELEASES)
    released = versions[: versions.index(version) + 1]
    return first + [name for name, since in declared_modules().items() if since in released]


def record(version: str) -> dict[str, list[str]]:
    modules = _public_modules(version)
    public = {name: _names(importlib.import_module(name)) for name in (*modules, *_PUBLIC_MODULES)}
    public |= {module: set(names) for module, names in _PUBLIC_NAMES.items()}
    for package in ("frameworks.rdd", "frameworks.mapreduce"):
        for name in public[package]:
            home = getattr(importlib.import_module(package), name).__module__
            public.setdefault(home, set()).add(name)

    sections: dict[str, list[str]] = {}
    for module, names in public.items():
        entries = sections[module] = []
        for name in names:
            value = getattr(importlib.import_module(module), name)
            home = getattr(value, "__module__", None) or ""
            # Describe each object once. Generated code is covered by the protocol snapshot.
            if "_pb2" in home or (home != module and name in public.get(home, ())):
                entries.append(name)
            else:
                entries += describe(name, value)
    for package, types in _RELATED_TYPES.items():
        sections[f"{package}.*"] = [
            entry
            for name in types
            for entry in describe(name, getattr(_homes(package, name)[0], name))
        ]
    return sections


def check(section: str, entries: list[str]) -> list[str]:
    """List the entries of a snapshot section that the current code no longer satisfies."""
    if not section.endswith(".*"):
        module = importlib.import_module(section)
        return [entry for entry in entries if not satisfies(module, entry)]
    return [
        entry
        for entry in entries
        if not any(satisfies(m, entry) for m in _homes(section[:-2], re.split(r"\W", entry)[0]))
    ]


def describe(name: str, value: Any) -> Iterator[str]:
    """Yield the snapshot entries of one module-level object."""
    if not _is_ours(value):
        yield name
        return
    yield name + _signature(value)
    if not inspect.isclass(value):
        return
    # Members of a base in mesos_py are recorded with that base.
    bases = [
        base
        for base in value.__mro__[1:]
        if base.__module__.startswith(("mesos_py", "builtins", "frameworks.rdd.errors"))
        and base not in (object, BaseException)
        and not base.__name__.startswith("_")
    ]
    yield from (f"{name} < {base.__name__}" for base in bases)
    if abstract := getattr(value, "__abstractmethods__", ()):
        yield f"{name} ! {' '.join(sorted(abstract))}"
    for owner in value.__mro__:
        if _is_ours(owner) and owner not in bases:
            for member in _members(owner):
                if not member.startswith("_") or _PROTOCOL_METHOD.fullmatch(member):
                    yield f"{name}.{member}{_signature(getattr(value, member, None))}"


def satisfies(module: object, entry: str) -> bool:
    """Return whether code that relies on `entry` still works with `module`."""
    match = re.fullmatch(r"(\w+)(?:\.(\w+))?(.*)", entry)
    assert match, entry
    name, member, detail = match.groups()
    if not hasattr(module, name):
        return False
    value = getattr(module, name)
    if member:
        if not any(member in _members(owner) for owner in value.__mro__[:-1]):
            return False
        value = getattr(value, member, None)
        if not detail:
            return not inspect.isfunction(value)
    if detail.startswith(" < "):
        return any(_is_known_as(base, detail[3:]) for base in value.__mro__)
    if detail.startswith(" ! "):
        return set(getattr(value, "__abstractmethods__", ())) <= set(detail[3:].split())
    return not detail or _accepts_same_calls(detail, _signature(value))


def _is_known_as(cls: type, name: str) -> bool:
    """Match a class by name, or by the alias that a rename left in its module."""
    return cls.__name__ == name or getattr(inspect.getmodule(cls), name, None) is cls


def _is_ours(value: object) -> bool:
    return str(getattr(value, "__module__", "")).partition(".")[0] in PACKAGES


@cache
def _homes(package: str, name: str) -> list[ModuleType]:
    pattern = re.compile(rf"\n(class {name}\b|{name} = )")
    return [
        importlib.import_module(m) for m, text in sources(package).items() if pattern.search(text)
    ]


def _names(module: ModuleType) -> set[str]:
    """Collect the names that a module exports, or defines without a leading underscore."""
    names = set()
    for node in ast.parse(Path(str(module.__file__)).read_text()).body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            names.add(node.name)
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            names |= {
                n.id
                for n in ast.walk(node)
                if isinstance(n, ast.Name) and isinstance(n.ctx, ast.Store)
            }
    defined = {name for name in names if not name.startswith("_") and hasattr(module, name)}
    return defined | set(getattr(module, "__all__", ()))


@cache
def _members(cls: type) -> set[str]:
    """Collect a class's own members, including attributes that `__init__` assigns."""
    names = {*vars(cls), *inspect.get_annotations(cls)}
    for method in (vars(cls).get("__init__"), vars(cls).get("__post_init__")):
        if inspect.isfunction(method):
            target = None
            for instruction in dis.get_instructions(method):
                argument = instruction.argval
                if instruction.opname == "STORE_ATTR" and target == "self":
                    names.add(argument)
                # Python 3.13 fuses two loads into one instruction.
                target = argument[-1] if isinstance(argument, tuple) and argument else argument
    return names


def _signature(value: Any) -> str:
    """Format the parameters of a function or constructor; return "" for anything else."""
    if inspect.isclass(value):
        if (
            not _is_ours(value)
            or issubclass(value, enum.Enum)
            or getattr(value, "_is_protocol", False)
        ):
            return ""
    elif not (inspect.ismethod(value) or inspect.isfunction(inspect.unwrap(value))):
        return ""
    try:
        parameters = inspect.signature(value).parameters.values()
    except ValueError:  # The constructor is inherited from a built-in type.
        return ""
    bare = [
        p.replace(annotation=p.empty, default=p.empty if p.default is p.empty else 0)
        for p in parameters
    ]
    text = str(inspect.Signature(bare)).replace("=0", "=")
    return f"{text} async" if inspect.iscoroutinefunction(value) else text


def _parse(signature: str) -> tuple[ast.arguments, list[str], set[str]]:
    """Return the parameters, the names of the positional ones and those of the required ones."""
    text = signature.removesuffix(" async")[1:-1]
    function = ast.parse(f"lambda {text.replace('=', '=0')}: 0", mode="eval").body
    assert isinstance(function, ast.Lambda)
    positional = [p.arg for p in function.args.posonlyargs + function.args.args]
    return function.args, positional, {p for p in text.split(", ") if p.isidentifier()}


def _accepts_same_calls(before: str, now: str) -> bool:
    if before == now:
        return True
    if not now or before.endswith("async") != now.endswith("async"):
        return False
    old, old_positional, old_required = _parse(before)
    new, new_positional, new_required = _parse(now)
    return (
        new_positional[: len(old_positional)] == old_positional
        and new_required <= old_required
        and {p.arg for p in old.args + old.kwonlyargs} <= {p.arg for p in new.args + new.kwonlyargs}
        and (old.vararg is None or (new.vararg is not None and new_positional == old_positional))
        and (old.kwarg is None or new.kwarg is not None)
    )
