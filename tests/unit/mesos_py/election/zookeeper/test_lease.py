from __future__ import annotations

import math
from dataclasses import dataclass, field

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_py.election.zookeeper.lease import Lease


def test_leader_lease_is_invalid_before_the_first_zookeeper_connection() -> None:
    lease = Lease(10.0)
    assert lease.certain_until_s == lease.lost_at_s == -math.inf


def test_zookeeper_connection_grants_a_leader_lease_for_90_percent_of_the_session_timeout() -> None:
    lease = Lease(10.0)
    lease.connected(100.0)
    assert lease.certain_until_s == pytest.approx(109.0)
    assert lease.lost_at_s == 110.0


def test_leader_lease_extends_only_from_probes_old_enough_to_reach_the_zookeeper_leader() -> None:
    lease = Lease(10.0)
    lease.connected(100.0)
    lease.answered(101.0)
    lease.answered(102.0)
    lease.answered(103.4)
    # The probe at 101.0 may not have been forwarded yet at 103.4, which is within half a tick of
    # it.
    assert lease.certain_until_s == pytest.approx(109.0)
    lease.answered(103.5)
    assert lease.certain_until_s == pytest.approx(110.0)
    lease.answered(110.0)
    assert lease.certain_until_s == pytest.approx(112.5)
    assert lease.lost_at_s == 120.0


def test_leader_lease_stays_valid_while_zookeeper_answers_probes_on_time() -> None:
    lease = Lease(10.0)
    lease.connected(0.0)
    now_s = 0.0
    for _ in range(100):
        now_s += lease.probe_interval_s
        assert lease.certain_until_s - now_s > 0.4 * lease.timeout_s
        lease.answered(now_s)


def test_older_zookeeper_connection_time_does_not_shorten_the_leader_lease() -> None:
    lease = Lease(10.0)
    lease.connected(100.0)
    lease.connected(90.0)
    assert lease.certain_until_s == pytest.approx(109.0)
    assert lease.lost_at_s == 110.0


@pytest.mark.parametrize("timeout_s", [0.0, -1.0, math.inf, math.nan])
def test_leader_lease_rejects_a_non_positive_or_non_finite_timeout(timeout_s) -> None:
    with pytest.raises(ValueError, match="timeout"):
        Lease(timeout_s)


@dataclass
class Ensemble:
    """A ZooKeeper leader and a follower, to which the client is connected.

    Models the worst case: a client request extends its session only when the follower answers the
    next ping, at most half a tick later.
    """

    half_tick_s: float
    received: list[float] = field(default_factory=list)
    # When the leader last extended the session.
    prolonged_s: float = 0.0

    def pings_until(self, now_s: float) -> None:
        passed_on = [s for s in self.received if s <= now_s - self.half_tick_s]
        self.received = [s for s in self.received if s > now_s - self.half_tick_s]
        # The session is guaranteed to be extended only from the time the request was received.
        self.prolonged_s = max([self.prolonged_s, *passed_on])


@given(
    st.sampled_from([0.0, 0.1, 0.25]),
    st.lists(st.tuples(st.floats(0.001, 0.3), st.sampled_from([True, True, False])), max_size=60),
)
def test_leader_lease_never_outlasts_the_zookeeper_session(
    half_tick: float, probes: list[tuple[float, bool]]
) -> None:
    """Assume that the servers are partitioned after any sequence of probes, answered or not."""
    timeout_s = 10.0
    ensemble = Ensemble(half_tick * timeout_s)
    lease = Lease(timeout_s)
    lease.connected(0.0)
    now_s = 0.0
    for gap, answered in probes:
        now_s += gap * timeout_s
        ensemble.received.append(now_s)
        if answered:
            ensemble.pings_until(now_s)
            lease.answered(now_s)
        assert lease.certain_until_s <= ensemble.prolonged_s + timeout_s * 0.9 + 1e-9
