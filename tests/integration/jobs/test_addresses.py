"""A client that reads a service's address once, on agents that forward through a proxy."""

import sys

from tests.kit.stopping import stopping_host
from tests.kit.templates import apply
from tests.kit.waiting import until

CLIENT = """
import http.client, os, time
while True:
    try:
        link = http.client.HTTPConnection(os.environ["WEB"])
        link.request("GET", "/release")
        print(os.environ["WEB"], link.getresponse().read().decode().strip(), flush=True)
    except OSError:
        pass
    time.sleep(0.1)
"""


def release(host, name):
    command = f"echo {name} > release; exec {sys.executable} -m http.server $PORT"
    fields = {"health": {"tcp": True}, "update": {"stable_for": "0s"}, "drain": "0s"}
    apply(host, "web", command=command, ports=[{"name": "http"}], **fields)


def test_client_reaches_each_release_at_one_address_also_after_an_agent_restart(tmp_path):
    with stopping_host(tmp_path, {}, {"service_forwarding": "proxy"}) as host:
        release(host, "one")
        template = {"env": "WEB", "text": '{{ endpoint("web") }}'}
        apply(host, "client", command=[sys.executable, "-c", CLIENT], templates=[template])
        until(lambda: host.status("client")["ready"])
        [task], address = host.status("client")["tasks"], host.status("web")["addresses"]["http"]
        until(lambda: f"{address} one" in host.output(task))

        host.cluster.agents[0].kill()
        host.cluster.agents[0].start()
        release(host, "two")

        until(lambda: f"{address} two" in host.output(task))
        assert [each["task_id"] for each in host.status("client")["tasks"]] == [task["task_id"]]
