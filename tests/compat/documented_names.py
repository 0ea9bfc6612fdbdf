"""Record the names that a release's manual shows, and find those that no longer exist.

Each line of documented_names.txt has a kind, an owner and the owner's names:

    command mesos-py job hold: --json --master --timeout
    python mesos_py.Room: take take_any take_some

Recording runs under the release, so `SOURCE` is then the release's tree.
"""

import ast
import inspect
import pkgutil
import re
import tomllib
from collections import defaultdict
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import click
from google.protobuf.message import Message

import mesos_py
from mesos_py.cli.main import group

SNAPSHOT = Path(__file__).resolve().with_suffix(".txt")
SOURCE = Path(mesos_py.__file__).parents[1]
PACKAGES = ("mesos_py", "master", "agent", "frameworks")
_HEADER = """\
# The names that the manual of {version} shows. docs/internals/releasing.md says how to record them.
# To drop a name on purpose, delete it here and give the upgrade step in the changelog.
"""
# The names that exist only as strings: the pattern of a name, and the packages that define them.
_STRINGS = {
    "environment": (r"\bMESOS_[A-Z_]*[A-Z]\b", PACKAGES),
    "job-file": (r"(?<=\")[a-z_]+(?=\")", ("frameworks/jobs/core/spec",)),
}

# The keys are a kind and an owner, as in ("command", "mesos-py run").
Names = dict[tuple[str, str], set[str]]


def read() -> Names:
    """Return the names in the snapshot."""
    lines = re.findall(r"^(\w+) (.+?):(.*)", SNAPSHOT.read_text(), re.MULTILINE)
    return {(kind, owner): set(names.split()) for kind, owner, names in lines}


def missing(recorded: Names) -> list[str]:
    """Describe each owner and name in `recorded` that the code lacks."""
    lost = []
    for (kind, owner), names in recorded.items():
        existing = _python_names(owner) if kind == "python" else _other_names().get((kind, owner))
        if existing is None:
            lost.append(f"{kind} {owner}")
        else:
            lost += [f"{kind} {owner}: {name}" for name in sorted(names - existing)]
    return lost


def record(version: str) -> None:
    """Write the snapshot, with the names that both the manual and the code have."""
    pages = [
        path
        for path in SOURCE.glob("docs/**/*.md")
        if not path.name.startswith("upgrade")
        and not path.is_relative_to(SOURCE / "docs/internals")
    ]
    manual = "\n".join(path.read_text() for path in pages)
    words = set(re.findall(r"[\w-]+", manual)) | set(re.findall(r"[\w.]*\w", manual))
    found = {key: names & words for key, names in _other_names().items()}
    # Most field names are also ordinary words, so count only those that their page shows as code.
    job_file = (SOURCE / "docs/reference/job-file.md").read_text()
    found["string", "job-file"] &= set(re.findall(r"[`.](\w\w+)`", job_file))
    examples = "\n".join(path.read_text() for path in SOURCE.glob("examples/**/*.py"))
    for owner, name in (*_api_reference(manual), *_imports(f"{manual}\n{examples}")):
        found.setdefault(("python", owner), set()).add(name)
    lines = (
        " ".join((f"{kind} {owner}:", *sorted(names))) + "\n"
        for (kind, owner), names in sorted(found.items())
    )
    SNAPSHOT.write_text(_HEADER.format(version=version) + "".join(lines))


# ---- Python names


def _python_names(owner: str) -> set[str] | None:
    """Return the attributes of a module or class, or None if it does not exist."""
    try:
        value = pkgutil.resolve_name(owner)
    except ImportError, AttributeError:
        return None
    # Packages load their exports lazily, and a dataclass field may be only an annotation.
    names = {name for name in getattr(value, "__all__", ()) if hasattr(value, name)}
    for each in getattr(value, "__mro__", ()):
        names.update(inspect.get_annotations(each))
    return names | set(dir(value))


def _imports(text: str) -> Iterator[tuple[str, str]]:
    """Yield the module and name of everything that the code in `text` imports from mesos-py."""
    statement = rf"^ *from ((?:{'|'.join(PACKAGES)})[\w.]*) import (\([^)]*\)|[\w, ]+)"
    for module, names in re.findall(statement, text, re.MULTILINE):
        yield from ((module, name) for name in re.findall(r"(?<!as )\b(?!as\b)\w+", names))


def _api_reference(manual: str) -> Iterator[tuple[str, str]]:
    """Yield the owner and name of everything that mkdocstrings renders for a `::: PATH` block."""
    for path, options in re.findall(r"^::: (\S+)((?:\n +\S.*)*)", manual, re.MULTILINE):
        value = pkgutil.resolve_name(path)
        if not inspect.ismodule(value):
            module, _, name = path.rpartition(".")
            names = [name]
        elif listed := re.search(r" members: (?:\[(.*)\]|false)", options):
            module, names = path, re.findall(r"\w+", listed[1] or "")
        else:
            module, names = path, getattr(value, "__all__", None) or _defined_names(value)
        for name in names:
            yield module, name
            member = pkgutil.resolve_name(f"{module}:{name}")
            if inspect.isclass(member) and not issubclass(member, Message):
                yield from ((f"{module}.{name}", each) for each in _class_members(member))


def _defined_names(module: object) -> list[str]:
    """Return the public names that a module defines, as opposed to those that it imports."""
    names = []
    for node in ast.parse(inspect.getsource(module)).body:
        match node:
            case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
                names.append(node.name)
            case ast.AnnAssign(target=ast.Name(id=name)) | ast.Assign(targets=[ast.Name(id=name)]):
                names.append(name)
    return [name for name in names if not name.startswith("_")]


def _class_members(cls: type) -> set[str]:
    own = [each for each in cls.__mro__ if each.__module__.startswith(PACKAGES)]
    names = {name for each in own for name in (*vars(each), *inspect.get_annotations(each))}
    return {name for name in names if not name.startswith("_")}


# ---- Other names


@cache
def _other_names() -> Names:
    """Return the commands, strings and packaging names that the code has."""
    found: Names = defaultdict(set, _commands("mesos-py", group))
    for owner, (pattern, packages) in _STRINGS.items():
        for package in packages:
            for path in (SOURCE / package).rglob("*.py"):
                found["string", owner].update(re.findall(pattern, path.read_text()))
    # tests/unit/test_metrics_reference.py checks that this generated page matches the code.
    metrics = (SOURCE / "docs/reference/metrics.md").read_text()
    found["string", "metrics"] = set(re.findall(r"^\| `(\w+)", metrics, re.MULTILINE))
    project = tomllib.loads((SOURCE / "pyproject.toml").read_text())["project"]
    for table in ("scripts", "optional-dependencies", "entry-points"):
        found["package", table] = set(project[table])
    return dict(found)


def _commands(path: str, command: click.Command) -> Iterator[tuple[tuple[str, str], set[str]]]:
    """Yield the visible options of a command and of its visible subcommands."""
    options = [p for p in command.params if isinstance(p, click.Option) and not p.hidden]
    yield ("command", path), {name for p in options for name in (*p.opts, *p.secondary_opts)}
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            if not (child := command.get_command(context, name)).hidden:
                yield from _commands(f"{path} {name}", child)
