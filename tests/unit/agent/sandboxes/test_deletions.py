"""Background deletion of sandboxes."""

import threading
from unittest.mock import Mock

from agent.sandboxes.deletions import Deletions
from agent.sandboxes.inventory import Size
from tests.kit.waiting import until


def test_slow_deletion_does_not_delay_that_of_another_tenant(tmp_path):
    deletions, gate = Deletions(str(tmp_path)), threading.Event()
    deletions.empty(1, Mock(empty_taken=lambda: gate.wait() and []), Size(1, 1))
    deletions.empty(2, Mock(empty_taken=list), Size(2, 2))
    until(lambda: deletions.pending() == [Size(1, 1)])
    gate.set()
    deletions.wait(None)
    assert not deletions.pending()
