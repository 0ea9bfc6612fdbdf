"""The table of operator calls."""

import inspect

import pytest

from master.api.operator import permissions
from master.api.operator.call_table import CALLS, CallSpec, authorize
from mesos_py.errors import InvalidValue
from mesos_py.security.caller import UNRESTRICTED
from mesos_py.v1.operator_pb2 import Call

SPECS = {Call.Type.Name(kind): spec for kind, spec in CALLS.items()}


def test_every_operator_call_has_a_call_table_entry():
    assert SPECS.keys() == set(Call.Type.keys()) - {"UNKNOWN"}


@pytest.mark.parametrize("field", ["requires", "mutates"])
def test_operator_call_spec_requires_explicit_permission_and_mutation_fields(field):
    assert inspect.signature(CallSpec).parameters[field].default is inspect.Parameter.empty


def test_only_get_calls_and_known_exceptions_are_marked_read_only_operator_calls():
    read_only = {name for name, spec in SPECS.items() if not spec.mutates}
    assert {name for name in read_only if not name.startswith("GET_")} == {
        "CHECK_CHANGE",
        "CHECK_CONNECTIVITY",
        "CHECK_DRAIN",
        "CHECK_PLAN",
        "CHECK_ROLES",
        "EXPLAIN",
        "INSPECT_HOSTS",
        "LIST_FILES",
        "READ_FILE",
        "SET_LOGGING_LEVEL",
        "SUBSCRIBE",
    }


def test_no_mutating_operator_call_is_open_to_every_caller():
    rules = {spec.requires for spec in SPECS.values() if spec.mutates}
    assert rules.isdisjoint({permissions.anyone, permissions.filtered})


def test_no_mutating_operator_call_is_served_by_the_http_layer_or_coalesced():
    for name, spec in SPECS.items():
        assert not (spec.mutates and (spec.served_by_http or spec.large)), name


def test_every_operator_call_is_served_by_some_transport():
    assert [name for name, spec in SPECS.items() if not (spec.handler or spec.served_by_http)] == []


def test_every_audited_operator_call_produces_audit_fields():
    for kind, spec in CALLS.items():
        if spec.mutates or spec.audited:
            assert isinstance(spec.audit_as(Call(type=Call.Type.ValueType(kind))), dict)


def test_operator_call_missing_from_the_call_table_is_not_authorized():
    with pytest.raises(InvalidValue, match="is not supported"):
        authorize(UNRESTRICTED, Call(type=Call.UNKNOWN))
