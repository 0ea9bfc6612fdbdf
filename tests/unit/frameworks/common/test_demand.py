from mesos_py import Need, Resources
from mesos_py.pools.core.demand import DECLARE_EVERY_S, REFRESH_EVERY_S, DemandReporter


def needs(count):
    return lambda: [Need("task", Resources.of(cpus=1), count)] if count else []


def test_demand_changes_are_sent_at_once_and_then_rate_limited():
    sent = []
    reporter = DemandReporter(lambda found: sent.append(sum(need.count for need in found)))
    assert reporter.update(needs(0), 10) is None
    assert reporter.update(needs(3), 10) is None
    assert reporter.update(needs(2), 10) == 10 + DECLARE_EVERY_S
    assert reporter.update(needs(1), 10 + DECLARE_EVERY_S) is None
    assert reporter.update(needs(1), 20) is None
    assert reporter.update(needs(0), 20) is None
    assert sent == [0, 3, 1, 0]


def test_demand_change_that_is_small_relative_to_the_backlog_is_deferred():
    def backlog(running, waiting):
        return lambda: [*needs(running)(), Need("waiting", Resources.of(cpus=1), waiting)]

    sent = []
    reporter = DemandReporter(lambda found: sent.append([need.count for need in found]))
    reporter.update(backlog(10, 100), 0)
    assert reporter.update(backlog(11, 90), 1) == REFRESH_EVERY_S
    assert reporter.update(backlog(11, 90), REFRESH_EVERY_S) is None
    assert reporter.update(backlog(11, 50), REFRESH_EVERY_S + 1) is None
    assert sent == [[10, 100], [11, 90], [11, 50]]
