"""A Marathon app's way from its JSON file to Marathon's API, with no third-party client."""

import json

from tests.kit.local import Local
from tests.kit.marathon.clients import Site
from tests.kit.waiting import until

APP = {"id": "/shop/web", "cmd": "exec sleep 600", "cpus": 0.1, "mem": 32, "instances": 1}


def test_imported_app_runs_and_can_be_scaled_through_the_marathon_api(tmp_path):
    (tmp_path / "app.json").write_text(json.dumps(APP))
    with Local(tmp_path) as local:
        site = Site([int((local.work_dir / "master.http-port").read_text())])
        for words in (("import", "app.json", "-o", "jobs"), ("apply", "jobs")):
            ended = local.cli("job", *words)
            assert ended.code == 0, ended

        def running():
            return site.call("GET", "/v2/apps/shop/web")["app"]["tasksRunning"]

        until(lambda: running() == 1 and not site.call("GET", "/v2/deployments"))
        site.call("PUT", "/v2/apps/shop/web", {"instances": 2})
        until(lambda: running() == 2)
