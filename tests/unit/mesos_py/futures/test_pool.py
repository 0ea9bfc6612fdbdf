"""Ports, warnings and timeouts of the workers of one size."""

from mesos_py import Offer, Resources
from mesos_py.futures.core.dispatcher import Call, Dispatcher
from mesos_py.futures.core.pool import CallPool, failover_timeout_s
from mesos_py.futures.settings import CallOptions


def starved_pool(workers=1, **arguments):
    pool = CallPool(CallOptions().size, agent_timeout_s=60, seed=7, **arguments)
    pool.subscribed()
    pool.request_slots(workers)
    pool.observe(True, 0)
    return pool


def launch(pool, resources):
    pool.offered([Offer(resources=Resources.parse(resources).to_proto())])
    return pool.schedule(0).starts


def test_each_worker_gets_its_own_port():
    starts = launch(starved_pool(3), "cpus:9;mem:9999;ports:[5-5,8-8]")
    assert sorted(each.resources.pick("ports", 1) for each in starts) == [(5,), (8,)]


def test_wait_reason_names_missing_ports():
    pool = starved_pool()
    assert not launch(pool, "cpus:9;mem:9999")
    assert "needs a port" in pool.waiting(0)


def test_backlog_is_declared_as_a_preemptible_need():
    (need,) = starved_pool(3).needs(0)
    assert (need.count, need.preemptible) == (3, True)


def test_need_of_protected_workers_is_not_preemptible():
    (need,) = starved_pool(preemptible=False).needs(0)
    assert not need.preemptible


def test_warning_is_due_after_ten_seconds_and_then_every_minute():
    pool = starved_pool()
    assert [at_s for at_s in range(140) if pool.take_warning(at_s)] == [10, 70, 130]
    pool.observe(False, 140)
    assert not pool.take_warning(1000)


def test_calls_wait_for_a_busy_agent_but_time_out_without_a_suitable_one():
    pool = starved_pool()
    pool.set_suitable({"busy"})
    pool.observe(True, 1000)
    assert (pool.blocked, pool.timed_out(1000)) == (True, False)
    pool.set_suitable(set())
    for at_s, expected in ((1000, False), (1059, False), (1061, True)):
        pool.observe(True, at_s)
        assert (pool.blocked, pool.timed_out(at_s)) == (False, expected)


def test_calls_without_a_worker_time_out_while_no_master_is_reachable():
    pool = starved_pool()
    pool.disconnected()
    pool.observe(True, 0)
    pool.observe(True, 61)
    assert (pool.timed_out(61), pool.obstacle()) == (True, "no master is reachable")


def test_time_for_which_the_client_was_suspended_does_not_count_towards_the_agent_timeout():
    pool = starved_pool()
    pool.observe(True, 1)
    pool.disconnected()
    pool.observe(True, 500)
    assert not pool.timed_out(500)


def test_silent_call_keeps_its_worker_for_a_week_and_raises_the_failover_timeout():
    pool, dispatcher = starved_pool(), Dispatcher()
    name = launch(pool, "cpus:1;mem:1024;ports:[5-5]")[0].executor_id
    pool.joined(name, 0)
    dispatcher.joined(name, 0)
    dispatcher.submit(Call(1, "train"))
    dispatcher.assign(lambda _: True, 1000)
    assert failover_timeout_s(dispatcher.running_s(1001)[name]) == 600
    for at_s in range(3600, 7 * 86400, 3600):
        assert dispatcher.retire(10, at_s) == dispatcher.unexplained(at_s) == []
        assert not pool.schedule(at_s).kills
        assert failover_timeout_s(dispatcher.running_s(at_s)[name]) == 86400


def test_removal_counts_as_an_expiry_only_just_after_a_long_absence():
    pool = starved_pool()
    assert [at_s for at_s in (0, 500, 2000, 2001, 2500) if pool.may_have_expired(at_s)] == [
        2000,
        2001,
    ]
    pool.disconnected()
    assert [at_s for at_s in (2600, 3000, 3200) if pool.may_have_expired(at_s)] == [3200]
