"""Views, their encoding, and transactions."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_py import CellView, InsufficientResources, InvalidValue, NotFound, Resources, Transaction
from mesos_py.cell.tables import fill_table, read_table
from mesos_py.resources.overlap import overlap, without
from mesos_py.v1.cell_pb2 import ResourceTable
from tests.kit.sdk.cell import agent, task, view

PARTS = (
    "cpus:0.5",
    "mem:1e6",
    "gpus:2",
    "cpus(ads):1",
    "ports:[1-9]",
    "ports(ads):[20-29]",
    "s:{a,b}",
)
RESOURCES = st.sets(st.sampled_from(PARTS)).map(
    lambda parts: Resources.parse_reserved(";".join(sorted(parts))) if parts else Resources()
)


@given(st.lists(RESOURCES, max_size=6))
def test_resource_table_survives_a_serialization_round_trip(rows):
    table = ResourceTable()
    fill_table(table, rows)
    assert read_table(ResourceTable.FromString(table.SerializeToString())) == rows


def test_resource_overlap_and_without_return_intersection_and_difference():
    one = Resources.parse("cpus:2;mem:1;ports:[1-9];s:{a,b}")
    other = Resources.parse("cpus:0.5;mem:5;disk:1;ports:[5-20];s:{b,c}")
    assert without(one, other) == Resources.parse("cpus:1.5;ports:[1-4];s:{a}")
    assert overlap(one, other) == Resources.parse("cpus:0.5;mem:1;ports:[5-9];s:{b}")


def test_transaction_deducts_only_its_own_launches_from_free_resources():
    a = agent("a", "cpus:2;cpus(ads):5")
    transaction = Transaction(view(a), check="version")
    transaction.launch(task("1", 1.5), a)
    assert transaction.free(a) == Resources.of(cpus=0.5)
    assert Transaction(transaction.view).free(a) == Resources.of(cpus=2)
    with pytest.raises(InsufficientResources, match=r"'2' needs 1 cpus, and a has 0\.5"):
        transaction.launch(task("2"), a)
    with pytest.raises(InvalidValue, match="twice"):
        transaction.launch(task("1", 0.1), a)
    with pytest.raises(NotFound):
        transaction.launch(task("3"))
    assert [(c.task.agent_id.value, c.agent_version) for c in transaction.message.claims] == [
        ("a", 7)
    ]


def test_only_lower_precedence_resources_are_available_for_preemption():
    a = agent("a", "cpus:1", tasks=(0, 2, 3))
    assert Transaction(view(a), precedence=3).available(a).scalar("cpus") == 1
    assert Transaction(view(a), precedence=3, preempt=True).available(a).scalar("cpus") == 3


def test_transaction_agents_excludes_inactive_and_disallowed_agents():
    cell = view(agent("a", "cpus:1;mem:400"), agent("b", inactive="draining"), agent("c", roles=()))
    assert [each.id for each in Transaction(cell).agents()] == ["a"]
    assert cell.utilization() == 3 / 8


@pytest.mark.parametrize(
    "options",
    [
        {"role": "x"},
        {"precedence": 1},
        {"check": "seq"},
        {"preempt": True},
        {"transaction_id": "a/b"},
    ],
)
def test_error_names_the_invalid_transaction_option(options):
    with pytest.raises(InvalidValue) as raised:
        Transaction(CellView({}), **options)
    assert [raised.value.field] == list(options)
