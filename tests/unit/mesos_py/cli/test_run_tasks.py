"""The note of `mesos-py tasks` about indices that have no task yet."""

from types import SimpleNamespace

import pytest

from mesos_py.cli.run_tasks import queued_note


@pytest.mark.parametrize("queued", [{"held": 1, "waiting": 2}, {"waiting": 2, "held": 1}])
def test_note_does_not_depend_on_the_order_of_the_servers_counts(queued):
    note = queued_note(SimpleNamespace(queued=queued))

    assert note.startswith("2 waiting and 1 held indices have no task yet")
