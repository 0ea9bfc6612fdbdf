"""An agent is upgraded from 0.5.0, and rolled back across the checkpoint's change of format."""

import pytest

from tests.compat import live, samples
from tests.compat.upgrading import source_of, upgrade, wait_for_file
from tests.kit.cluster import Cluster
from tests.kit.waiting import gone, until


@pytest.mark.parametrize("version", ["0.5.0"])
def test_task_survives_an_upgrade_and_a_rollback_that_deletes_no_data(tmp_path, release):
    cluster = Cluster(tmp_path)
    live.use_python(cluster.master, release.python)
    with cluster, live.remote_scheduler(cluster, release.python) as scheduler:
        agent = cluster.agent("a", samples.AGENT_RESOURCES, tasks_on_exit="keep")
        live.use_python(agent, release.python).start()
        for name in ("kept", "ended"):
            scheduler.launch(name, "a", wait_for_file(tmp_path / name))

        upgrade(agent)
        (tmp_path / "ended").touch()
        scheduler.wait("ended", "TASK_FINISHED")
        cluster.wait_for_history("remote")
        live.cli(cluster, "reserve a disk:64 --role db")
        live.cli(cluster, "volume create a --role db --disk 64 --id orders --path data")
        script = "echo results | tee data/file > file; exec sleep 600"
        new = scheduler.launch("new", "a", script, "orders")
        until(lambda: any(each.read_text() for each in agent.work_dir.glob("agents/**/file")))
        assert agent.stop() == 0

        rollback = ["agent", "--recover=rollback", f"--work-dir={agent.work_dir}"]
        rollback += ["--master", cluster.address]
        done, repeated = cluster.cli(*rollback), cluster.cli(*rollback)
        assert (done.code, repeated.code) == (0, 2)
        assert "will be killed: new." in done.err
        assert "will be forgotten: 'orders' of the role 'db'." in done.err
        assert "nothing was changed" in repeated.err
        live.use_python(agent, release.python).start()
        assert source_of(agent) == release.source

        until(lambda: gone(new["pid"]))
        (tmp_path / "kept").touch()
        scheduler.wait("kept", "TASK_FINISHED")
        cluster.wait_for_history("remote", 3)
        assert scheduler.events(task="ended")[-1]["state"] == "TASK_FINISHED"
        data = [*agent.work_dir.glob("agents/**/file"), *agent.work_dir.glob("volumes/**/file")]
        assert [each.read_text() for each in data] == ["results\n"] * 2
