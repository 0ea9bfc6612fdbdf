"""A live cluster still reports every JSON key, metric and route of the release."""

import sys

from tests.compat import responses, snapshot
from tests.compat.release import RELEASES


def test_responses_keep_every_key_of_the_previous_release(tmp_path):
    current = responses.collect(tmp_path, sys.executable)
    lost = [
        f"{version}: {entry}"
        for version in RELEASES
        for entry in snapshot.missing(snapshot.read(version, "responses"), current)
    ]
    assert not lost, "\n".join(lost)
