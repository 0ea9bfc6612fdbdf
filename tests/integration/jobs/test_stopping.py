"""Stopping the tasks of jobs that run as host processes."""

import pytest

from tests.kit.stopping import StoppingContract, stopping_host


@pytest.fixture
def host(tmp_path):
    with stopping_host(tmp_path, {}, {}) as made:
        yield made


class TestHostProcesses(StoppingContract):
    def test_task_lasts_until_an_unmarked_worker_in_another_session_has_exited(self, host):
        command = 'env -i SIGNAL=USR2 setsid sh -c "$WORKER" & exec sleep 1000'
        task = host.start("unmarked", command=command)

        host.cli("kill", task["task_id"])

        assert host.output_at_end(task) == ["ready", "worker finished"]
