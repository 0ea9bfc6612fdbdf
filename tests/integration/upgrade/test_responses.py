"""A live cluster still reports every JSON key, metric and route of the release."""

import sys

from tests.compat import responses, snapshot
from tests.compat.release import RELEASES


def test_api_responses_keep_every_json_key_metric_and_route_of_earlier_releases(tmp_path):
    current = responses.collect(tmp_path, sys.executable)
    lost = [
        f"{version}: {entry}"
        for version in RELEASES
        for entry in snapshot.missing(snapshot.read(version, "responses"), current)
    ]
    assert not lost, "\n".join(lost)
