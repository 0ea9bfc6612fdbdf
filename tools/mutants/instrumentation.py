"""Build a copy of the source tree in which any authorization check can be disabled at run time."""

from __future__ import annotations

import ast
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from tools.mutants import switch
from tools.mutants.discovery import AUTHORIZER, Check, Kind, Module

SWITCH: Final = "_mutants"
_NOT_COPIED: Final = shutil.ignore_patterns(".*", "node_modules", "build", "dist", "htmlcov")


def copy_tree(root: Path, copy: Path) -> None:
    """Copy the source tree without its caches and build products."""
    # Apply the full ignore list only at the top level, because a nested package may have a name
    # such as "build".
    shutil.copytree(
        root,
        copy,
        symlinks=True,
        ignore=lambda at, names: _NOT_COPIED(at, names) if Path(at) == root else ["node_modules"],
    )


def make_copy(root: Path, copy: Path, modules: list[Module], checks: list[Check]) -> None:
    """Copy the source tree and instrument each check, using its index as its mutant number.

    This modifies the syntax trees in `modules`.
    """
    copy_tree(root, copy)
    # Real-process tests find their clients there.
    (copy / ".cache").symlink_to(root / ".cache")
    shutil.copy(switch.__file__, copy / f"{SWITCH}.py")
    trace = copy / switch.TRACE.name
    trace.touch()
    # Make the trace file world-writable, because tests may start daemons as other users.
    trace.chmod(0o666)
    wrapper = _Wrapper({each.node: (number, each.kind) for number, each in enumerate(checks)})
    paths = {each.path for each in checks}
    for module in modules:
        if module.path in paths:
            replace_file(copy / module.path, _instrumented(module.tree, wrapper))
    text = (root / AUTHORIZER).read_text()
    replace_file(copy / AUTHORIZER, f"{text}\nimport {SWITCH}\n{SWITCH}.install(Authorizer)\n")


def replace_file(file: Path, text: str) -> None:
    """Replace a file in the copied source tree."""
    # Unlink first, because writing through a symbolic link could change the original tree.
    file.unlink()
    file.write_text(text)


def _instrumented(tree: ast.Module, wrapper: _Wrapper) -> str:
    body = wrapper.visit(tree).body
    futures = (i for i, each in enumerate(body) if getattr(each, "module", "") == "__future__")
    position = max(futures, default=0 if ast.get_docstring(tree) else -1) + 1
    body.insert(position, ast.Import([ast.alias(SWITCH)]))
    return ast.unparse(tree)


class _Wrapper(ast.NodeTransformer):
    """Replaces the expression of each check with `_mutants.KIND(NUMBER, expression)`."""

    def __init__(self, checks: Mapping[ast.AST, tuple[int, Kind]]) -> None:
        self._checks = checks

    def generic_visit(self, node: ast.AST) -> ast.AST:
        super().generic_visit(node)
        if node not in self._checks:
            return node
        (number, kind), source = self._checks[node], ast.unparse(node)
        if kind is Kind.PROPERTY:
            return ast.parse(f"{SWITCH}.call({number}, lambda: {source})()", mode="eval").body
        return ast.parse(f"{SWITCH}.{kind}({number}, ({source}))", mode="eval").body

    def visit_Constant(self, node: ast.Constant) -> ast.AST:
        return self.generic_visit(node)
