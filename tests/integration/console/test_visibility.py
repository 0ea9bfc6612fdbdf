"""Every page of the console's API applies the ACLs."""

import base64
from urllib.parse import urlencode

from frameworks.jobs.client import JobClient
from master.console.server import PAGES
from mesos_py.resources import Resources
from tests.kit.framework import Framework
from tests.kit.master.plans import plan_text
from tests.kit.security import SecureCluster, request
from tests.kit.waiting import until

# These pages show nothing about frameworks or roles.
UNRELATED = {"agents", "agent", "heat-map", "maintenance", "session", "overview"}


def test_acls_hide_framework_and_role_data_from_a_guest_on_every_console_page(tmp_path):
    with SecureCluster(tmp_path, allocator="plan", offer_timeout="0s") as cluster:
        cluster.start_agent("north", "cpus:3;mem:512;disk(hidden):10")
        volume = "volume create north --role hidden --disk 1 --id hidden --path data"
        cluster.cli(*volume.split())
        booking = "calendar create exam --role hidden --hosts north --start +1h --duration 1h"
        cluster.cli(*booking.split())
        consumers = {"hidden": 'reclaim_grace = "1h"'}
        cluster.operator.apply_plan(plan_text(consumers))
        admin = {"identity": cluster.identity("admin")}
        with JobClient(cluster.address, **admin) as jobs:
            for command in ("true", "echo hidden"):
                job = {"name": "j", "type": "batch", "role": "hidden", "paused": True}
                jobs.request("POST", "/jobs", body={"job": job | {"command": command}})
            receipt = jobs.submit({"command": "true", "role": "hidden"}, hold=True)
        with Framework(cluster.address, "hidden", roles=["hidden"], driver=admin) as framework:
            framework.run("true", task_id="ended", name="hidden")
            for task_id in ("t1", "t2"):
                framework.run(
                    "echo hidden | tee hidden; sleep 600", task_id=task_id, name="hidden", cpus=1
                )
            framework.driver.request_resources([("hidden", Resources.of(cpus=64), 1)])
            task = {"framework": framework.id, "task": "t1"}
            parameters = {
                "agent": {"id": cluster.agent_id("north")},
                "framework": {"id": framework.id},
                "explain": {"framework": framework.id},
                "task": {"framework": framework.id, "id": "t1"},
                "task-details": task,
                "job": {"name": "j"},
                "job-history": {"name": "j"},
                "job-definition": {"name": "j", "version": 2},
                "run": {"number": receipt.number},
                "run-record": {"number": receipt.number},
                "usage": {"by": "role"},
                "files": task,
                "file": {**task, "path": "stdout"},
                "download": {**task, "path": "stdout"},
            }

            def get(principal, page):
                path = f"/ui/api/{page}?{urlencode(parameters.get(page, {}))}"
                headers = {"X-Requested-With": "test"}
                return request(
                    cluster.identity(principal), cluster.http_port, path, headers=headers
                )

            def reveals(principal, page):
                status, body = get(principal, page)
                if page == "download":
                    return status == 200
                return b"hidden" in body or base64.b64encode(b"hidden") in body

            def check(page):
                until(lambda: reveals("admin", page))
                assert get("guest", page)[0] in (200, 403, 404)
                assert not reveals("guest", page), page

            for page in {*PAGES, "download"} - UNRELATED - {"reclaims", "conflicts", "outages"}:
                check(page)
            cluster.operator.apply_plan(
                plan_text({"hidden": 'reclaim_grace = "1h", limit = 1'}, 'switch = "rebalance"')
            )
            check("reclaims")
            cluster.cli("deactivate", "north")
            check("outages")
            assert not any(reveals("guest", page) for page in UNRELATED)
