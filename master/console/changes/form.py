"""What a dialog sends: the text of its fields, and whether it only asks for a dry run."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

from master.console import revisions
from master.console.paging import Query
from mesos_py.config.textfiles import decode_text, parse_json
from mesos_py.errors import InvalidValue
from mesos_py.v1 import operator_pb2 as op


@dataclass(frozen=True, slots=True)
class Form:
    """One request of a dialog.

    The browser sends each field as it was typed. A change reads it with the parser that the command
    line uses, so both accept the same input.
    """

    query: Query
    fields: Mapping[str, str]

    @property
    def is_dry(self) -> bool:
        return self.query.choice("dry_run", ("true",)) == "true"

    def text(self, name: str) -> str:
        return self.fields.get(name, "").strip()

    def parse[T](self, name: str, label: str, parser: Callable[[str], T]) -> T:
        """Parse a field. An error names the field by its `label` in the dialog."""
        try:
            return parser(self.text(name))
        except InvalidValue as error:
            raise InvalidValue(label, self.text(name), error.reason) from None
        except ValueError as error:
            raise InvalidValue(label, self.text(name), str(error)) from None

    async def check(self, call: op.Call) -> list[str]:
        """Return the dry run of a call that CHECK_CHANGE covers, or refuse as `call` would."""
        name, check = op.Call.Type.Name(call.type).lower(), op.Call(type=op.Call.CHECK_CHANGE)
        getattr(check.check_change, name).CopyFrom(getattr(call, name))
        response = await self.query.operator.answer(check, self.query.view.caller)
        revisions.require_seen(self.query, call)
        return list(response.check_change.lines)

    async def call(self, call: op.Call) -> op.Response:
        """Make an operator call, unless its object has changed since the page showed it."""
        return await self.query.operator.answer(
            call, self.query.view.caller, lambda: revisions.require_seen(self.query, call)
        )


# Returns the sentences that say what the change would do, or what it has done.
type Change = Callable[[Form], Awaitable[list[str]]]


def read(query: Query, body: bytes) -> Form:
    given = parse_json("body", decode_text("body", body, source=""), source="")
    if not isinstance(given, dict) or not all(isinstance(each, str) for each in given.values()):
        raise InvalidValue("body", "", "must be an object whose values are strings")
    # JSON can carry lone surrogates, which protobuf cannot.
    return Form(query, {k: v.encode(errors="replace").decode() for k, v in given.items()})
