"""Stopping the tasks of jobs that run as host processes."""

import pytest

from tests.kit.stopping import StoppingContract, stopping_host


@pytest.fixture
def host(tmp_path):
    with stopping_host(tmp_path, {}, {}) as made:
        yield made


class TestHostProcesses(StoppingContract):
    pass
