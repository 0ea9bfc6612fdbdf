"""What other Unix users can read of a tracker's state directory."""

import os
import subprocess
import tempfile
from pathlib import Path

import pytest

from frameworks.mapreduce.tracker.output.abandoned import is_abandoned
from frameworks.mapreduce.tracker.output.committer import Owner
from frameworks.mapreduce.tracker.state.directory import temporary_state_url
from frameworks.mapreduce.tracker.state.store import Store
from tests.kit.cluster import Cluster
from tests.kit.forkserver import MESOS_PY, start_daemon
from tests.kit.local import LIMIT_S, environment
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("root")
SECRET = "tulip42"
STRANGER = 60_001


@pytest.fixture
def shared():
    """Return a directory that all users can enter, and create files with the usual umask."""
    umask = os.umask(0o022)
    with tempfile.TemporaryDirectory(prefix="mesos-py-mr-") as directory:
        Path(directory).chmod(0o755)
        yield Path(directory)
    os.umask(umask)


def leaks(state, user=STRANGER):
    """Return the top-level directories in which `user` finds the secret, knowing all file names."""
    files = [path.relative_to(state) for path in state.rglob("*") if path.is_file()]
    argv = ["grep", "-ls", SECRET, *files]
    done = subprocess.run(
        argv, cwd=state, user=user, group=STRANGER, extra_groups=[], capture_output=True, text=True
    )
    return {line.partition("/")[0] for line in done.stdout.split()}


def test_other_users_cannot_read_job_secrets_in_the_state_directory(shared):
    state, port_file, gate = shared / "state", shared / "tracker.port", shared / "gate"
    (shared / "in").write_text("a\n")
    (shared / "mapper.sh").write_text(f"# {SECRET}\nuntil [ -e {gate} ]; do sleep 0.05; done; cat")
    with Cluster(shared) as cluster:
        cluster.start_agent()
        argv = [*MESOS_PY, "mapreduce", "tracker", "--master", cluster.address]
        argv += ["--state", str(state), "--port-file", str(port_file)]
        tracker = start_daemon(argv, shared / "tracker.log", shared, environment())
        try:
            until(port_file.exists)
            url = f"http://127.0.0.1:{port_file.read_text().strip()}"
            job = ["-input", str(shared / "in"), "-output", str(shared / "out"), "-background"]
            job += ["-file", str(shared / "mapper.sh"), "-mapper", "sh mapper.sh"]
            job += ["-reducer", "NONE", "-cmdenv", f"PASSWORD={SECRET}"]
            ended = cluster.cli("mapreduce", "run", "--tracker", url, *job)
            assert ended.code == 0, ended
            assert (leaks(state, "root"), leaks(state)) == ({"jobs", "journal"}, set())
            gate.touch()
            until(lambda: "history" in leaks(state, "root"))
            assert leaks(state) == set()
        finally:
            tracker.terminate()
            tracker.wait(LIMIT_S)
            for framework in cluster.operator.frameworks().frameworks:
                cluster.operator.teardown(framework.framework_info.id.value)


def write_old_state(state):
    for name in ("journal/1", "history/a.json", "trackers/1.json", "jobs/job_1_0001/job.json"):
        (state / name).parent.mkdir(parents=True)
        (state / name).write_text(SECRET)


@pytest.mark.parametrize("jobs_mode", [0o755, 0o1777], ids=oct)
def test_existing_job_tracker_state_is_hidden_from_other_users(shared, jobs_mode):
    write_old_state(shared)
    (shared / "jobs").chmod(jobs_mode)
    assert leaks(shared) == {"journal", "history", "trackers", "jobs"}
    Store(str(shared), "nobody").protect()
    assert (leaks(shared), leaks(shared, "nobody")) == (set(), {"jobs"})


def test_tracker_warns_and_leaves_job_files_exposed_if_the_worker_unix_user_is_unknown(
    shared, caplog
):
    write_old_state(shared)
    Store(str(shared), "only-on-agents").protect()
    assert leaks(shared) == {"jobs"}
    assert "cannot hide a directory" in caplog.text


def test_output_of_another_users_mapreduce_job_is_not_treated_as_abandoned(shared):
    state = temporary_state_url(str(shared / "out"), "job_1_0001")
    Store(state).protect()
    os.seteuid(STRANGER)
    try:
        assert not is_abandoned(Owner("job_1_0001", state), "file:///own", lambda _: False, "w")
    finally:
        os.seteuid(0)
