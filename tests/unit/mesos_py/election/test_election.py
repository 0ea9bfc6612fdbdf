from __future__ import annotations

import asyncio
import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_py.election import (
    Address,
    Backoff,
    Detector,
    Patience,
    StandaloneContender,
    StandaloneDetector,
    Standing,
    parse_contender,
    parse_master,
    rest,
)
from mesos_py.election.zookeeper.detector import ZooKeeperDetector
from mesos_py.errors import InvalidValue
from mesos_py.v1 import types_pb2 as pb

A, B, C = Address("a", 1), Address("b", 2), Address("c", 3)
ELSEWHERE = Address("elsewhere", 9)


# --- detector ---------------------------------------------------------------


async def test_leader_detector_with_one_address_keeps_it_after_a_failure() -> None:
    detector = parse_master("a:1")
    assert await detector.leader() == A
    detector.failed(A)
    assert await detector.leader() == A


async def test_leader_detector_rotates_to_the_next_address_on_each_failure() -> None:
    detector = parse_master("a:1,b:2, c:3")
    tried = []
    for _ in range(4):
        address = await detector.leader()
        tried.append(address)
        detector.failed(address)
    assert tried == [A, B, C, A]


async def test_leader_detector_keeps_an_address_until_that_address_fails() -> None:
    detector = parse_master("a:1,b:2")
    detector.failed(A)
    assert [await detector.leader() for _ in range(3)] == [B, B, B]


@pytest.mark.parametrize("hinted", [C, ELSEWHERE])
async def test_hinted_leader_is_tried_first(hinted: Address) -> None:
    detector = parse_master("a:1,b:2,c:3")
    detector.hint(hinted)
    assert await detector.leader() == hinted


async def test_failed_leader_hint_falls_back_to_the_next_listed_address() -> None:
    detector = parse_master("a:1,b:2,c:3")
    detector.hint(ELSEWHERE)
    detector.failed(ELSEWHERE)
    # Not A, which gave the hint and would give it again.
    assert await detector.leader() == B


async def test_leader_detector_ignores_the_failure_of_a_non_current_address() -> None:
    detector = parse_master("a:1,b:2")
    detector.failed(A)
    detector.failed(A)
    detector.failed(ELSEWHERE)
    assert await detector.leader() == B


async def test_leader_watch_yields_the_current_leader_and_then_each_change() -> None:
    detector = parse_master("a:1,b:2,c:3")
    watch = detector.watch()
    assert await anext(watch) == A
    detector.failed(A)
    assert await anext(watch) == B


async def test_leader_watch_coalesces_changes_and_skips_an_unchanged_leader() -> None:
    detector = parse_master("a:1,b:2,c:3")
    watch = detector.watch()
    assert await anext(watch) == A
    following = asyncio.ensure_future(anext(watch))
    await asyncio.sleep(0)
    detector.hint(A)
    await asyncio.sleep(0)
    assert not following.done()
    detector.failed(A)
    detector.failed(B)
    assert await following == C


async def test_each_watcher_sees_each_leader_change() -> None:
    detector = StandaloneDetector([A, B])
    watches = [detector.watch() for _ in range(2)]
    assert [await anext(watch) for watch in watches] == [A, A]
    following = [asyncio.ensure_future(anext(watch)) for watch in watches]
    await asyncio.sleep(0)
    detector.failed(A)
    assert await asyncio.gather(*following) == [B, B]


async def test_leader_detector_close_is_idempotent() -> None:
    detector = parse_master("a:1")
    await detector.close()
    await detector.close()


class FixedDetector(Detector):
    """Minimal custom detector that ignores feedback from connection attempts."""

    async def leader(self) -> Address:
        return A

    async def watch(self):
        yield A


async def test_hint_and_failed_methods_are_optional_for_a_custom_leader_detector() -> None:
    detector = FixedDetector()
    detector.hint(B)
    detector.failed(A)
    assert await detector.leader() == A


def test_leader_detector_without_addresses_is_rejected() -> None:
    with pytest.raises(InvalidValue, match="at least one"):
        StandaloneDetector([])


# --- parse_master -----------------------------------------------------------


@pytest.mark.parametrize("text", ["", "  "])
def test_empty_master_address_is_refused(text: str) -> None:
    with pytest.raises(InvalidValue, match="must not be empty"):
        parse_master(text)


@pytest.mark.parametrize("text", ["a", "a:0", "a:1,", ",a:1", "a:1,,b:2", "a:1,b", "a:99999"])
def test_malformed_master_address_is_refused(text: str) -> None:
    with pytest.raises(InvalidValue) as caught:
        parse_master(text, "--master")
    assert caught.value.field == "--master"


def test_duplicate_master_address_is_refused() -> None:
    with pytest.raises(InvalidValue, match="names a:1 twice"):
        parse_master("a:1,b:2,a:1")


async def test_zk_url_yields_a_zookeeper_detector() -> None:
    detector = parse_master(" zk://me:hunter2@zk1,zk2:2182/mesos ", session_timeout_s=3.0)
    assert isinstance(detector, ZooKeeperDetector)
    # The detector connects on first use, so this one never did.
    await detector.close()


def test_a_malformed_zookeeper_address_names_the_field_and_hides_credentials() -> None:
    with pytest.raises(InvalidValue, match="must end with a path") as caught:
        parse_master("zk://me:hunter2@zk1:2181,zk2:2181", "--master")
    assert caught.value.field == "--master"
    assert "hunter2" not in str(caught.value) + repr(caught.value)
    assert "zk1:2181,zk2:2181" in str(caught.value)


# --- contender --------------------------------------------------------------


async def test_the_standalone_contender_leads_at_once_until_it_resigns() -> None:
    contender = parse_contender(None)
    await contender.elected(pb.MasterInfo())
    assert contender.certain_until_s() == math.inf
    watch = contender.watch()
    assert await anext(watch) is Standing.LEADING
    following = asyncio.ensure_future(anext(watch))
    await asyncio.sleep(0)
    assert not following.done()
    await contender.resign()
    await contender.resign()
    assert await following is Standing.LOST
    assert contender.certain_until_s() == -math.inf
    assert [standing async for standing in watch] == []


def test_election_contender_rejects_an_address_that_is_not_a_zk_url() -> None:
    with pytest.raises(InvalidValue, match=r"^--zk: .*must be zk://"):
        parse_contender("a:1", "--zk")


async def test_resigned_election_contender_reports_only_lost_leadership() -> None:
    contender = StandaloneContender()
    await contender.resign()
    assert [standing async for standing in contender.watch()] == [Standing.LOST]


# --- backoff ----------------------------------------------------------------


def test_backoff_doubles_up_to_its_cap_and_restarts_on_reset() -> None:
    backoff = Backoff(1.0, 5.0, random=lambda: 1.0)
    assert [backoff.next() for _ in range(5)] == [1.0, 2.0, 4.0, 5.0, 5.0]
    backoff.reset()
    assert backoff.next() == 1.0


@given(st.lists(st.floats(0, 1, exclude_max=True), max_size=3000))
def test_jittered_backoff_stays_between_half_and_all_of_its_ceiling(draws: list[float]) -> None:
    left = iter(draws)
    backoff = Backoff(0.1, 5.0, random=lambda: next(left))
    for attempt in range(len(draws)):
        ceiling = min(5.0, 0.1 * 2 ** min(attempt, 10))
        assert ceiling / 2 <= backoff.next() <= ceiling


@pytest.mark.parametrize(
    ("first", "cap"), [(0, 1), (-1, 1), (2, 1), (float("nan"), 1), (1, float("inf"))]
)
def test_backoff_rejects_invalid_bounds(first: float, cap: float) -> None:
    with pytest.raises(ValueError, match="first_s"):
        Backoff(first, cap, random=lambda: 0.5)


# --- rest -------------------------------------------------------------------


class ManualDetector(Detector):
    """Detector that reports a new leader when the test triggers it."""

    def __init__(self) -> None:
        self.left: list[Address] = []
        self.elected = asyncio.Event()

    async def leader(self) -> Address:
        return A

    async def watch(self):
        yield A

    async def news(self, left: Address) -> None:
        self.left.append(left)
        await self.elected.wait()


async def test_leader_change_ends_the_reconnect_delay_and_resets_the_backoff() -> None:
    backoff = Backoff(100, 1000, lambda: 0.0)
    backoff.next()
    detector = ManualDetector()
    resting = asyncio.create_task(rest(detector, A, 1000, backoff))
    await asyncio.sleep(0)
    assert not resting.done()
    detector.elected.set()
    async with asyncio.timeout(10):
        await resting
    assert detector.left == [A]
    assert backoff.next() == 50  # reset to the first wait: half its bound


async def test_reconnect_backoff_keeps_growing_while_the_leader_is_unchanged() -> None:
    backoff = Backoff(0.01, 1000, lambda: 0.0)
    await rest(ManualDetector(), A, backoff.next(), backoff)
    assert backoff.next() == 0.01


async def test_zero_reconnect_delay_does_not_query_the_detector() -> None:
    detector = ManualDetector()
    await rest(detector, A, 0, Backoff(1000, 1000, lambda: 0.0))
    assert detector.left == []


async def test_rotating_to_the_next_address_is_not_a_leader_change() -> None:
    detector = parse_master("a:1,b:2")
    news = asyncio.create_task(detector.news(A))
    await asyncio.sleep(0)
    detector.failed(A)
    for _ in range(10):  # let the loop run any resulting callbacks
        await asyncio.sleep(0)
    assert await detector.leader() == B
    assert not news.done()
    news.cancel()


def test_backoff_jitter_scales_a_duration_by_a_random_fraction() -> None:
    assert Backoff(1, 2, lambda: 0.5).part_of(0.25) == 0.125


def test_response_timeout_doubles_up_to_its_cap_and_resets_on_a_response() -> None:
    patience = Patience(10, 75)
    waits = []
    for _ in range(5):
        waits.append(patience.now_s)
        patience.exhausted()
    assert waits == [10, 20, 40, 75, 75]
    patience.answered()
    assert patience.now_s == 10
    assert Patience(10, 0.3).now_s == 10
