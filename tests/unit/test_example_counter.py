"""How the stateful counter example handles offers, task statuses and operation updates."""

import json
from typing import Any

import pytest
from click.testing import CliRunner

import mesos_py
from examples.counter import DISK, LABELS, MAX_FAILURES, NEED, Counter, State, main
from mesos_py.errors import MesosPyError
from mesos_py.resources import Resources
from mesos_py.resources.conversions import conversion_of
from mesos_py.testing.builders import make_offer, make_status
from mesos_py.v1 import types_pb2
from mesos_py.v1.types_pb2 import Offer, OperationStatus

ROOMY = Resources.of(cpus=2, mem=256, disk=100)
PLACE = mesos_py.reserved_for(NEED, "r", labels=LABELS)
VOLUME = mesos_py.volume_on(mesos_py.reserved_for(DISK, "r", labels=LABELS), "counter", "data")
KINDS = Offer.Operation


class Recording:
    """Driver that records its calls."""

    def __init__(self) -> None:
        self.calls: list[tuple[str, tuple[Any, ...]]] = []

    def __getattr__(self, name):
        return lambda *args, **_: self.calls.append((name, args))

    def made(self, name):
        """Return the arguments of all calls with this name."""
        return [args for called, args in self.calls if called == name]


@pytest.fixture
def driver() -> Any:
    return Recording()


@pytest.fixture
def notes(tmp_path):
    return State.read(tmp_path / "counter.json")


def counter(notes, driver, remove=False):
    made = Counter(notes, "r", remove)
    made.registered(driver, notes.framework_id, mesos_py.MasterInfo())
    return made


def at_home(notes, driver, remove=False):
    """Return a counter whose volume is on agent a and whose task is not running."""
    notes.write(agent_id="a", attempt=1, made=True)
    made = counter(notes, driver, remove)
    made.status_update(driver, make_status("counter-1", mesos_py.TASK_FAILED))
    driver.calls.clear()
    return made


def offer(agent, resources=ROOMY):
    return make_offer(f"o-{agent}", agent, resources=resources)


def operation_status(name, state):
    status = OperationStatus(state=state, message="why")
    status.operation_id.value = name
    return status


def accepted(driver):
    """Return the agent and the operations of the only accepted offer."""
    ((given, operations),) = driver.made("accept_offers")
    return given.agent_id.value, operations


def test_counter_example_reserves_creates_a_volume_and_launches_on_the_first_fitting_offer(
    notes, driver
):
    made = counter(notes, driver)
    small = offer("a", Resources.of(cpus=2, mem=256))
    made.resource_offers(driver, [small, offer("b"), offer("c")])
    agent, operations = accepted(driver)
    assert agent == "b"
    assert [each.type for each in operations] == [KINDS.RESERVE, KINDS.CREATE, KINDS.LAUNCH]
    there = ROOMY
    for each in operations[:2]:
        there = conversion_of(each).apply(there)
    (task,) = operations[2].launch.task_infos
    assert Resources.from_proto("task", task.resources) == PLACE + VOLUME
    assert there.contains(PLACE + VOLUME)
    assert [args[0].agent_id.value for args in driver.made("decline_offers")] == ["a", "c"]
    written = json.loads(notes.file.read_text())
    assert (written["agent_id"], written["attempt"], written["made"]) == ("b", 1, False)


def test_counter_example_relaunches_only_on_its_existing_reservation_and_volume(notes, driver):
    made = at_home(notes, driver)
    left = ROOMY + PLACE + VOLUME
    made.resource_offers(driver, [offer("b"), offer("a", left), offer("c")])
    agent, (launch,) = accepted(driver)
    assert agent == "a"
    (task,) = launch.launch.task_infos
    assert task.task_id.value == "counter-2"
    assert Resources.from_proto("task", task.resources) == PLACE + VOLUME


def test_counter_example_declines_offers_until_its_agent_offers_the_volume(notes, driver):
    made = at_home(notes, driver)
    made.resource_offers(driver, [offer("a"), offer("b", ROOMY + VOLUME)])
    assert not driver.made("accept_offers")
    assert len(driver.made("decline_offers")) == 2


def test_counter_example_relaunches_only_after_reconciliation_shows_the_task_is_gone(notes, driver):
    notes.write(agent_id="a", attempt=3, made=True)
    made = counter(notes, driver)
    assert driver.made("reconcile_tasks") == [([("counter-3", "a")],)]
    made.resource_offers(driver, [offer("a", ROOMY + PLACE + VOLUME)])
    made.status_update(driver, make_status("counter-3", mesos_py.TASK_RUNNING))
    made.resource_offers(driver, [offer("a", ROOMY + PLACE + VOLUME)])
    made.status_update(driver, make_status("counter-2", mesos_py.TASK_FAILED))
    made.resource_offers(driver, [offer("a", ROOMY + PLACE + VOLUME)])
    assert not driver.made("accept_offers")
    made.status_update(driver, make_status("counter-3", mesos_py.TASK_UNKNOWN))
    made.resource_offers(driver, [offer("a", ROOMY + PLACE + VOLUME)])
    assert accepted(driver)[0] == "a"


@pytest.mark.parametrize("state", [types_pb2.OPERATION_ERROR, types_pb2.OPERATION_UNKNOWN])
def test_counter_example_picks_another_agent_if_its_volume_was_never_created(notes, driver, state):
    """Allow for a scheduler that was killed between saving its state and sending the call."""
    notes.write(agent_id="a", attempt=1)
    made = counter(notes, driver)
    assert driver.made("reconcile_operations") == [([("make-1", "a")],)]
    made.operation_update(driver, operation_status("make-1", state))
    made.resource_offers(driver, [offer("b")])
    assert accepted(driver)[0] == "b"
    assert (notes.agent_id, notes.attempt) == ("b", 2)


def test_counter_example_keeps_its_created_volume_despite_later_operation_errors(notes, driver):
    notes.write(agent_id="a", attempt=1)
    made = counter(notes, driver)
    made.operation_update(driver, operation_status("make-1", types_pb2.OPERATION_FINISHED))
    assert json.loads(notes.file.read_text())["made"] is True
    made.operation_update(driver, operation_status("make-1", types_pb2.OPERATION_UNKNOWN))
    made.operation_update(driver, operation_status("make-0", types_pb2.OPERATION_ERROR))
    assert notes.agent_id == "a"


def test_counter_example_picks_another_agent_if_its_agent_is_marked_gone(notes, driver):
    made = at_home(notes, driver)
    made.status_update(driver, make_status("counter-1", mesos_py.TASK_GONE_BY_OPERATOR))
    made.resource_offers(driver, [offer("b")])
    assert accepted(driver)[0] == "b"


def test_counter_example_gives_up_after_repeated_volume_creation_failures(notes, driver):
    made = counter(notes, driver)
    for attempt in range(1, MAX_FAILURES):
        made.resource_offers(driver, [offer("a")])
        made.operation_update(
            driver, operation_status(f"make-{attempt}", types_pb2.OPERATION_ERROR)
        )
    made.resource_offers(driver, [offer("a")])
    with pytest.raises(MesosPyError, match=f"make-{MAX_FAILURES}: failed: why"):
        made.operation_update(
            driver, operation_status(f"make-{MAX_FAILURES}", types_pb2.OPERATION_ERROR)
        )


def test_counter_example_removal_kills_the_task_and_releases_the_volume_and_reservations(
    notes, driver
):
    notes.write(agent_id="a", attempt=1, made=True)
    made = counter(notes, driver, remove=True)
    made.status_update(driver, make_status("counter-1", mesos_py.TASK_RUNNING))
    assert driver.made("kill_task") == [("counter-1",)]
    made.status_update(driver, make_status("counter-1", mesos_py.TASK_KILLED))
    there = ROOMY + PLACE + VOLUME
    made.resource_offers(driver, [offer("a", there)])
    _, operations = accepted(driver)
    for each in operations:
        there = conversion_of(each).apply(there)
    assert not there.has_reserved
    assert not driver.made("stop")
    made.operation_update(driver, operation_status("remove-0", types_pb2.OPERATION_FINISHED))
    assert driver.made("stop")
    assert not notes.file.exists()


def test_counter_example_removal_stops_at_once_if_nothing_was_created(notes, driver):
    notes.write()
    counter(notes, driver, remove=True)
    assert driver.made("stop")
    assert not notes.file.exists()


def test_counter_example_retries_a_failed_remove_operation_on_the_next_offer(notes, driver):
    made = at_home(notes, driver, remove=True)
    made.resource_offers(driver, [offer("a", ROOMY + PLACE + VOLUME)])
    made.operation_update(driver, operation_status("remove-0", types_pb2.OPERATION_ERROR))
    assert not driver.made("stop")
    driver.calls.clear()
    # The volume may have been destroyed without its disk being unreserved.
    left = PLACE + mesos_py.disk_of_volume(VOLUME)
    made.resource_offers(driver, [offer("b", ROOMY + left), offer("a", ROOMY + left)])
    _, (unreserve,) = accepted(driver)
    assert conversion_of(unreserve).consumed == left
    made.operation_update(driver, operation_status("remove-1", types_pb2.OPERATION_FINISHED))
    assert driver.made("stop")


@pytest.mark.parametrize("content", [None, "[1", '{"other": 1}'])
def test_counter_example_exits_with_an_error_naming_an_unusable_state_file(tmp_path, content):
    file = tmp_path / "below" / "counter.json"
    if content is not None:
        file.parent.mkdir()
        file.write_text(content)
    done = CliRunner().invoke(main, ["--master", "127.0.0.1:1", "--state", str(file)])
    assert done.exit_code == 1
    assert f"--state {file}: " in done.output
