"""A live cluster still reports every JSON key, metric and route of the release."""

import sys

from tests.compat import responses, snapshot


def test_responses_keep_their_keys(tmp_path):
    lost = snapshot.missing(snapshot.read("responses"), responses.collect(tmp_path, sys.executable))
    assert not lost, "\n".join(lost)
