"""The `where` and `slots` expressions of a group: a small subset of Python syntax.

Expressions are interpreted from their syntax tree and never executed.
"""

from __future__ import annotations

import ast
import operator
from collections.abc import Callable, Mapping
from typing import Any, Final

MAX_CHARS: Final = 1000
MAX_NODES: Final = 200

_OPERATORS: Final[dict[type[ast.AST], Callable[[Any, Any], Any]]] = {
    ast.Add: operator.add,
    ast.Sub: operator.sub,
    ast.Mult: operator.mul,
    ast.Div: operator.truediv,
    ast.Eq: operator.eq,
    ast.NotEq: operator.ne,
    ast.Lt: operator.lt,
    ast.LtE: operator.le,
    ast.Gt: operator.gt,
    ast.GtE: operator.ge,
}
_STRUCTURE: Final = (
    *(ast.BoolOp, ast.And, ast.Or, ast.UnaryOp, ast.Not, ast.BinOp, ast.Compare),
    *(ast.In, ast.NotIn, ast.List, ast.Tuple, ast.Name, ast.Load, *_OPERATORS),
)


class Expression:
    """A validated expression over an agent's host name, attributes and resources."""

    def __init__(self, text: str) -> None:
        """Parse an expression. Raises ValueError."""
        if len(text) > MAX_CHARS:
            raise ValueError(f"must have at most {MAX_CHARS} characters")
        if "\\" in text:
            raise ValueError("must not contain a backslash")
        try:
            self._root = ast.parse(text.strip(), mode="eval").body
        except (SyntaxError, ValueError, MemoryError, RecursionError) as error:
            raise ValueError(f"is not a valid expression: {getattr(error, 'msg', error)}") from None
        nodes = list(ast.walk(self._root))
        if len(nodes) > MAX_NODES:
            raise ValueError(f"must have at most {MAX_NODES} operators and operands")
        for node in nodes:
            _check(node)
        self.text = text

    @property
    def is_condition(self) -> bool:
        """Whether the expression yields true or false, rather than a number."""
        return isinstance(self._root, (ast.BoolOp, ast.Compare, ast.UnaryOp))

    def evaluate(self, values: Mapping[str, str | float]) -> Any:
        """Evaluate the expression. Missing names and invalid arithmetic yield None."""
        return _evaluate(self._root, values)


def _check(node: ast.AST) -> None:
    if isinstance(node, ast.Constant):
        valid = type(node.value) in (str, int, float)
    elif isinstance(node, ast.Call):
        name = node.func.id if isinstance(node.func, ast.Name) else ""
        is_attribute = name == "attribute" and len(node.args) == 1
        valid = is_attribute or (name in ("min", "max") and bool(node.args))
    elif isinstance(node, ast.Compare):
        valid = all(
            isinstance(kind, (ast.In, ast.NotIn)) == isinstance(right, (ast.List, ast.Tuple))
            for kind, right in zip(node.ops, node.comparators, strict=True)
        )
    else:
        valid = isinstance(node, _STRUCTURE)
    if not valid:
        raise ValueError(
            "may contain only names, numbers, strings, comparisons, in [...], and, or, not, "
            "+ - * /, min(), max() and attribute()"
        )


def _evaluate(node: ast.expr, values: Mapping[str, str | float]) -> Any:
    match node:
        case ast.Constant(value=value):
            return value
        case ast.Name(id=name):
            return values.get(name)
        case ast.List(elts=items) | ast.Tuple(elts=items):
            return [_evaluate(each, values) for each in items]
        case ast.BoolOp(op=kind, values=operands):
            combine = all if isinstance(kind, ast.And) else any
            return combine(_evaluate(each, values) for each in operands)
        case ast.UnaryOp(operand=operand):
            return not _evaluate(operand, values)
        case ast.BinOp(left=left, op=kind, right=right):
            one, other = _number(_evaluate(left, values)), _number(_evaluate(right, values))
            if one is None or other is None or (isinstance(kind, ast.Div) and not other):
                return None
            return _OPERATORS[type(kind)](one, other)
        case ast.Compare(left=left, ops=kinds, comparators=rights):
            sides = [_evaluate(each, values) for each in (left, *rights)]
            return all(map(_compare, kinds, sides, sides[1:], strict=False))
        case _:
            assert isinstance(node, ast.Call)
            assert isinstance(node.func, ast.Name)
            return _call(node.func.id, [_evaluate(each, values) for each in node.args], values)


def _call(name: str, arguments: list[Any], values: Mapping[str, str | float]) -> Any:
    if name == "attribute":
        return values.get(str(arguments[0]))
    numbers = [number for each in arguments if (number := _number(each)) is not None]
    if len(numbers) < len(arguments):
        return None
    return min(numbers) if name == "min" else max(numbers)


def _compare(kind: ast.cmpop, left: Any, right: Any) -> bool:
    if isinstance(kind, (ast.In, ast.NotIn)):
        return any(_compare(ast.Eq(), left, each) for each in right) == isinstance(kind, ast.In)
    # The attribute `rack:1` is a number, but `rack == "1"` should match it.
    if not (isinstance(left, str) and isinstance(right, str)):
        left, right = _number(left), _number(right)
    if left is None or right is None:
        return isinstance(kind, ast.NotEq)
    return bool(_OPERATORS[type(kind)](left, right))


def _number(value: Any) -> float | None:
    try:
        return float(value)
    except TypeError, ValueError, OverflowError:
        return None
