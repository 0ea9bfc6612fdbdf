"""What a real master logs about jobs."""

import re

from tests.kit.cluster import Cluster
from tests.kit.waiting import until


def test_log_reports_updates_and_crash_loops_but_not_ordinary_runs(tmp_path):
    (tmp_path / "web.toml").write_text('name = "web"\ntype = "service"\ncommand = "exit 3"\n')
    with Cluster(tmp_path) as cluster:
        cluster.start_agent()
        for command in ("run true", "run --detach true", "job apply web.toml"):
            assert cluster.cli(*command.split()).code == 0
        until(lambda: "in_a_row=2" in cluster.master.log)
        log = cluster.master.log

    assert re.search("instance failed job=web index=0 in_a_row=1 why=.* 3", log)
    assert "update to version 1: rolling" in log
    assert set(re.findall(r"job event job=(\S+)", log)) == {"web"}
    assert "link closed" not in log
