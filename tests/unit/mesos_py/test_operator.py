"""The operator client: leader discovery, errors, and resumption of interrupted log reads."""

import socket
from collections.abc import Callable, Iterator

import pytest

from mesos_py import operator
from mesos_py.builders.reservations import reserved_for
from mesos_py.builders.volumes import volume_on
from mesos_py.election import leader_client
from mesos_py.errors import (
    InvalidValue,
    MasterUnreachable,
    NotFound,
    NotLeader,
    Refused,
    Unavailable,
)
from mesos_py.operator import OperatorClient
from mesos_py.resources import Resources
from mesos_py.v1 import operator_pb2 as pb
from tests.unit.mesos_py.cli import fake_master as fake

pytestmark = pytest.mark.long


@pytest.fixture
def make_master() -> Iterator:
    running = []

    def make() -> fake.FakeMaster:
        master = fake.FakeMaster()
        running.append(fake.serve(master))
        return master

    yield make
    for server, pool in running:
        server.stop(0).wait()
        pool.shutdown()


@pytest.fixture
def master(make_master: Callable[[], fake.FakeMaster]) -> fake.FakeMaster:
    return make_master()


@pytest.fixture
def client(master) -> Iterator[OperatorClient]:
    with OperatorClient(f"127.0.0.1:{master.port}") as client:
        yield client


@pytest.fixture
def nobody() -> Iterator[str]:
    """Yield an address that refuses connections."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{held.getsockname()[1]}"


@pytest.fixture
def black_hole() -> Iterator[str]:
    """Yield an address that accepts connections but never responds."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        held.listen()
        yield f"127.0.0.1:{held.getsockname()[1]}"


@pytest.fixture
def no_pauses(monkeypatch):
    class Time:
        now = 0.0

        def monotonic(self):
            return self.now

        def sleep(self, seconds):
            self.now += seconds

    time = Time()
    monkeypatch.setattr(operator, "time", time)
    monkeypatch.setattr(leader_client, "time", time)
    return time


def lead(follower: fake.FakeMaster, leader: fake.FakeMaster) -> None:
    follower.failure = NotLeader(f"127.0.0.1:{leader.port}")


# --- finding the leader -------------------------------------------------------


def test_operator_client_follows_a_not_leader_redirect_and_remembers_the_leader(make_master):
    first, second = make_master(), make_master()
    lead(first, second)
    second.agents.append(fake.agent(0))
    with OperatorClient(f"127.0.0.1:{first.port}") as client:
        assert len(client.agents()) == 1
        client.agents()
    # The second call goes straight to the leader.
    assert (len(first.calls), len(second.calls)) == (1, 2)


def test_redirect_loop_raises_master_unreachable(make_master):
    first, second = make_master(), make_master()
    lead(first, second)
    lead(second, first)
    with OperatorClient(f"127.0.0.1:{first.port}") as client:
        with pytest.raises(MasterUnreachable, match="is not the leader"):
            client.agents()


def test_master_without_a_known_leader_raises_master_unreachable(master, client):
    master.failure = NotLeader(None)
    with pytest.raises(MasterUnreachable, match="the leader is not known"):
        client.agents()


def test_operator_client_falls_back_to_the_next_address_if_one_refuses(master, nobody):
    with OperatorClient(f"{nobody},127.0.0.1:{master.port}") as client:
        assert client.version().version == "9.9.9"


def test_operator_client_falls_back_to_the_next_address_if_one_hangs(master, black_hole):
    address = f"{black_hole},127.0.0.1:{master.port}"
    with OperatorClient(address, timeout_s=0.4) as client:
        assert client.version().version == "9.9.9"


def test_unreachable_error_names_every_address(nobody, black_hole):
    with OperatorClient(f"{nobody},{black_hole}", timeout_s=0.2) as client:
        with pytest.raises(MasterUnreachable) as caught:
            client.version()
    assert f"cannot reach {nobody}: Connection refused" in str(caught.value)
    assert black_hole in str(caught.value)


def test_operator_client_follows_repeated_leader_changes(make_master):
    first, second = make_master(), make_master()
    with OperatorClient(f"127.0.0.1:{first.port},127.0.0.1:{second.port}") as client:
        client.agents()
        lead(first, second)
        client.agents()
        lead(second, first)
        first.failure = None
        client.agents()
    assert [len(first.calls), len(second.calls)] == [3, 2]


@pytest.mark.parametrize(
    "text", ["", "host", "host:0", "http://host:1", "zk://h:1", "h:1,h:1", "h:1,,h:2"]
)
def test_invalid_master_address_is_rejected(text):
    with pytest.raises(InvalidValue, match=r"^master: "):
        OperatorClient(text)


# --- errors -------------------------------------------------------------------


@pytest.mark.parametrize(
    "error", [NotFound("task", "x"), Refused("no"), InvalidValue("a", "b", "c")]
)
def test_master_error_is_raised_with_the_same_type_and_message(master, client, error):
    master.failure = error
    with pytest.raises(type(error)) as caught:
        client.agents()
    assert str(caught.value) == str(error)


def test_unavailable_agent_is_not_reported_as_an_unreachable_master(master, client):
    master.failure = Unavailable("agent S0 is away")
    with pytest.raises(Unavailable) as caught:
        client.agents()
    assert not isinstance(caught.value, MasterUnreachable)


# --- orders -------------------------------------------------------------------


def test_kill_task_sends_framework_task_and_grace_period(master, client):
    client.kill_task("f", "t", grace_s=1.5)
    order = master.calls[-1]
    assert order.type == pb.Call.KILL_TASK
    assert (order.kill_task.framework_id.value, order.kill_task.task_id.value) == ("f", "t")
    assert order.kill_task.kill_policy.grace_period.nanoseconds == 1_500_000_000


def test_kill_task_without_a_grace_period_sends_no_kill_policy(master, client):
    client.kill_task("f", "t")
    assert not master.calls[-1].kill_task.HasField("kill_policy")


def test_volume_calls_send_the_agent_id_and_the_volume(master, client):
    disk = reserved_for(Resources.of(disk=40), "ads")
    volume = volume_on(disk, "v1", "data")
    client.create_volumes("S1", volume)
    asked = master.calls[-1].create_volumes
    assert (asked.agent_id.value, list(asked.volumes)) == ("S1", list(volume.to_proto()))
    client.destroy_volumes("S1", volume)
    asked = master.calls[-1].destroy_volumes
    assert (asked.agent_id.value, list(asked.volumes)) == ("S1", list(volume.to_proto()))
    client.grow_volume("S1", volume, disk)
    asked = master.calls[-1].grow_volume
    assert (asked.agent_id.value, asked.volume) == ("S1", volume.to_proto()[0])
    assert asked.addition == disk.to_proto()[0]
    client.shrink_volume("S1", volume, 10.5)
    asked = master.calls[-1].shrink_volume
    assert (asked.agent_id.value, asked.volume) == ("S1", volume.to_proto()[0])
    assert asked.subtract.value == 10.5


# --- logs ---------------------------------------------------------------------


def read(client: OperatorClient, **options) -> bytes:
    return b"".join(part.data for part in client.read_log("f", "t", **options))


def test_a_log_is_read_through_the_leader(make_master):
    first, second = make_master(), make_master()
    lead(first, second)
    second.files["t", "stdout"] = b"hello\n"
    with OperatorClient(f"127.0.0.1:{first.port}") as client:
        assert read(client) == b"hello\n"


@pytest.mark.parametrize(
    ("options", "wanted"),
    [
        ({}, b"0123456789"),
        ({"offset": 4}, b"456789"),
        ({"offset": -3}, b"789"),
        ({"offset": 2, "length": 5}, b"23456"),
        ({"offset": -4, "length": 2}, b"67"),
    ],
)
@pytest.mark.parametrize("follow", [False, True])
def test_interrupted_log_read_resumes_without_loss_or_duplication(
    master, client, no_pauses, options, wanted, follow
):
    master.files["t", "stdout"] = b"0123456789"
    master.chunk = 1
    broken = set()

    def break_once(offset: int) -> None:
        if offset in (3, 5, 8) and offset not in broken:
            broken.add(offset)
            raise Unavailable("the agent has gone")

    master.before_chunk = break_once
    # Without follow, a read fails at once if the agent is unavailable before the first byte.
    if not follow and options.get("offset") == -3:
        return
    assert read(client, follow=follow, **options) == wanted


def test_log_read_without_follow_fails_at_once_if_the_agent_is_unavailable(master, client):
    master.files["t", "stdout"] = b"x"
    master.before_chunk = raise_away
    with pytest.raises(Unavailable, match="agent S0 is away"):
        read(client)
    assert len(master.reads) == 1


def test_log_follow_waits_for_the_agent_after_a_master_restart(master, client, no_pauses):
    """Retry NotFound, because a new master does not know the task until its agent re-registers."""
    errors = [Unavailable("the master ends"), NotFound("task", "t"), NotFound("task", "t")]
    master.files["t", "stdout"] = b"x"

    def fail(_: int) -> None:
        if errors:
            raise errors.pop(0)

    master.before_chunk = fail
    assert read(client, follow=True) == b"x"


def test_following_the_log_of_an_unknown_task_fails_without_a_retry(master, client):
    with pytest.raises(NotFound):
        read(client, follow=True)
    assert len(master.reads) == 1


def test_log_follow_retries_an_unavailable_agent_until_a_timeout(master, client, no_pauses):
    master.files["t", "stdout"] = b"x"
    master.before_chunk = raise_away
    with pytest.raises(Unavailable, match="agent S0 is away"):
        read(client, follow=True)
    assert len(master.reads) > 10
    assert no_pauses.now <= operator.FOLLOW_PATIENCE_S


def raise_away(offset: int) -> None:
    raise Unavailable("agent S0 is away")


def test_missing_log_raises_not_found(client):
    with pytest.raises(NotFound, match="stdout"):
        read(client)


def test_empty_log_reads_as_empty_bytes(master, client):
    master.files["t", "stdout"] = b""
    assert read(client) == b""


@pytest.mark.parametrize("seconds", [float("nan"), float("inf"), 1e30])
def test_invalid_grace_periods_name_the_field(client, seconds):
    with pytest.raises(InvalidValue, match=r"^grace_s: "):
        client.kill_task("f", "t", grace_s=seconds)
    with pytest.raises(InvalidValue, match=r"^max_grace_s: "):
        client.drain_agent("a", max_grace_s=seconds)


# --- elections ----------------------------------------------------------------


def test_operator_client_polls_through_an_election_before_repeating_the_call(
    master, nobody, no_pauses
):
    def sleep(seconds):
        no_pauses.now += seconds
        if no_pauses.now > 45:
            master.failure = None

    no_pauses.sleep = sleep
    master.failure = NotLeader(nobody)
    with OperatorClient(f"127.0.0.1:{master.port}", election_timeout_s=120) as client:
        assert client.agents() == []
    assert [call.type for call in master.calls].count(pb.Call.GET_AGENTS) == 2


def test_election_timeout_raises_master_unreachable(master, no_pauses):
    master.failure = NotLeader(None)
    with OperatorClient(f"127.0.0.1:{master.port}", election_timeout_s=20) as client:
        with pytest.raises(MasterUnreachable):
            client.agents()
    assert 18 <= no_pauses.now <= 20


def test_refused_connection_fails_without_waiting_for_an_election(nobody, no_pauses):
    with OperatorClient(nobody, election_timeout_s=120) as client:
        with pytest.raises(MasterUnreachable):
            client.agents()
    assert no_pauses.now == 0
