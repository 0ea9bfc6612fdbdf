"""A client of the Marathon API in virtual time."""

import json
from types import SimpleNamespace

from frameworks.jobs.marathon.api.calls import Call, error_response
from frameworks.jobs.service.polls import response_for
from mesos_py.errors import MesosPyError
from mesos_py.security.caller import Caller, Login
from tests.kit.job_world.world import World

CHECKED = {"healthChecks": [{"path": "/", "intervalSeconds": 1, "gracePeriodSeconds": 10}]}
FULL_APP = {
    "id": "/shop/api",
    "cmd": "v1 hunter2",
    "instances": 2,
    "cpus": 0.1,
    "mem": 64,
    "env": {"PASSWORD": "hunter2"},
    "labels": {"traefik.enable": "true"},
    "fetch": [{"uri": "/hunter2.tgz", "extract": False, "executable": False, "cache": True}],
    "constraints": [["hostname", "CLUSTER", "h0"], ["hostname", "GROUP_BY", "3"]],
    "networks": [{"mode": "container/bridge"}],
    "container": {
        "type": "DOCKER",
        "docker": {"image": "shop:1", "parameters": [{"key": "env", "value": "A=hunter2"}]},
        "portMappings": [{"containerPort": 53, "protocol": "udp,tcp"}, {"name": "admin-ui"}],
    },
    "healthChecks": [{"protocol": "COMMAND", "command": {"value": "check hunter2"}}],
    "upgradeStrategy": {"minimumHealthCapacity": 0.7, "maximumOverCapacity": 0.3},
    "unreachableStrategy": {"inactiveAfterSeconds": 300, "expungeAfterSeconds": 600},
    "backoffSeconds": 7,
}
PERSISTENT = {
    "container": {
        "docker": {"image": "postgres"},
        "volumes": [
            {"containerPath": "pgdata", "mode": "RW", "persistent": {"size": 100}},
            {"containerPath": "/var/lib/data", "hostPath": "pgdata", "mode": "RW"},
        ],
    }
}


def app(name="web", cmd="v1", **fields):
    return {"id": name, "cmd": cmd, "cpus": 0.1, **fields}


class Marathon(World):
    """A world without the invariant on availability, which killing a task may break."""

    def __init__(self, *args, **options):
        super().__init__(*args, checked=False, **options)

    def send(self, method, path, body=None, *, accept="", **query):
        """Return the status, headers and content of the reply for a path below /v2."""
        self.until(lambda: True)
        caller, shell = Caller(self.policy, Login(self.principal)), self.shell
        query = {key: str(value) for key, value in query.items()}
        call = Call(shell.core, caller, method, f"/v2{path}", query, body, accept)
        try:
            response = response_for(shell.run(method, lambda: shell.marathon.handle(call)))
        except MesosPyError as error:
            response = error_response(error)
        text, headers = response.body.decode(), dict(response.headers)
        is_json = text and "Content-Type" not in headers
        content = json.loads(text, parse_constant=int) if is_json else text
        return SimpleNamespace(status=response.status, headers=headers, content=content)

    def ok(self, method, path, body=None, **query):
        reply = self.send(method, path, body, **query)
        assert reply.status < 300, reply
        return reply.content

    def get(self, path, **query):
        return self.ok("GET", path, **query)

    def app(self, name="web", **query):
        return self.get(f"/apps/{name}", **query)["app"]

    def ids(self, **query):
        return [each["id"] for each in self.get("/apps", **query)["apps"]]

    def deployments(self):
        return [each["id"] for each in self.get("/deployments")]

    def finish(self):
        self.until(lambda: not self.deployments(), every_s=1)

    def create(self, *apps):
        for each in apps:
            self.ok("POST", "/apps", each)
        self.finish()
        return self

    def put(self, body, name="web", **query):
        return self.ok("PUT", f"/apps/{name}", body, **query)["deploymentId"]

    def stream(self, **query):
        """Attach, and return a function that returns the events since its last call."""
        latest = self.get("/events", **query)

        def read():
            more = self.get("/events", after=latest["revision"], **query)
            lines = (latest["frames"] + more["frames"]).splitlines()
            latest.update(more, frames="")
            return [json.loads(line[6:]) for line in lines if line.startswith("data: ")]

        return read
