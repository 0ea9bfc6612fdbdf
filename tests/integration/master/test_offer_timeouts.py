"""Offer timeouts on a real master: they grow with each unanswered offer, which pauses offers."""

import contextlib
from collections.abc import Iterator

from mesos_py.builders.tasks import command_task, launch
from mesos_py.model.task_states import TASK_DROPPED
from tests.kit.cluster import Cluster
from tests.kit.framework import Framework
from tests.kit.master.raw_peers import RawScheduler

SIZE = "cpus:1;mem:512;disk:0;ports:[21600-21601]"


@contextlib.contextmanager
def rival(cluster: Cluster) -> Iterator[None]:
    """Run a second framework: offers expire early only when another one wants them."""
    with RawScheduler(cluster.address) as other:
        other.subscribe()
        yield
        other.teardown()


def accept_late(cluster: Cluster, silent: RawScheduler, number: int) -> str:
    """Let the numbered offer expire, accept it anyway and return the task's status message."""
    (offer,) = silent.event(silent.Event.OFFERS, count=number).offers.offers
    with rival(cluster):
        silent.event(silent.Event.RESCIND, lambda event: event.rescind.offer_id == offer.id)
    task_id = f"t{number}"
    task = command_task(task_id, task_id, offer, "true", cpus=0.1, mem=16)
    accept = silent.Call.Accept(offer_ids=[offer.id], operations=[launch(task)])
    silent.call(silent.Call.ACCEPT, accept=accept)
    status = silent.status(task_id)
    assert status.state == TASK_DROPPED
    return status.message


def test_offer_timeout_doubles_after_each_expired_offer(tmp_path):
    with Cluster(tmp_path, first_offer_timeout="200ms") as cluster:
        cluster.start_agent("a", SIZE)
        with RawScheduler(cluster.address) as silent:
            silent.subscribe()
            assert "not answered within 0.2 s" in accept_late(cluster, silent, 1)
            assert "not answered within 0.4 s" in accept_late(cluster, silent, 2)
            assert "not answered within 0.8 s" in accept_late(cluster, silent, 3)
            silent.teardown()


def test_explain_reports_unanswered_offers_and_a_late_reply_resumes_offers(tmp_path):
    with Cluster(tmp_path, first_offer_timeout="300ms") as cluster:
        cluster.start_agent("a", SIZE)
        with Framework(cluster.address, "silent") as silent:
            offer = silent.offer()
            with rival(cluster):
                silent.wait_for("rescinded", lambda offer_id: offer_id == offer.id.value)
            (reported,) = cluster.operator.explain(silent.id)
            assert any("left offers unanswered" in line for line in reported.findings)
            # The driver forwards the late reply, which shows that the scheduler is alive.
            silent.driver.decline_offers(offer)
            again = silent.wait_for("offers", count=2)
            assert again
