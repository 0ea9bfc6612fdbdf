"""A scheduler that uses only mesoshttp, like scheduler.py within that library's features.

Usage: `python mesoshttp_scheduler.py '{"master": "URL", "id": ""}'`. With an ID it resubscribes as
that framework. The commands on stdin are {"launch": ["name", "text"]}, {"kill": "name"},
{"reconcile": ["name"]} and {"stop": null}. At EOF it exits without a teardown.
"""

import getpass
import json
import sys
import threading
from typing import Any

from mesoshttp.client import MesosClient

CONFIG = json.loads(sys.argv[1])
SIZE = {"cpus": 0.1, "mem": 32}
# Reconnect quickly. The default is ten seconds.
MesosClient.WAIT_TIME = 0.5


def emit(what, value):
    sys.stdout.write(json.dumps([what, value]) + "\n")
    sys.stdout.flush()


def resources():
    return [{"name": n, "type": "SCALAR", "scalar": {"value": v}} for n, v in SIZE.items()]


class CommandScheduler:
    """A scheduler that launches the queued tasks on the next offer."""

    def __init__(self):
        self.lock = threading.Lock()
        self.waiting = []
        self.agent_of = {}
        self.driver: Any = None
        client = self.client = MesosClient(
            [CONFIG["master"]],
            frameworkId=CONFIG["id"] or None,
            frameworkUser=getpass.getuser(),
            max_reconnect=1000,
        )
        client.set_failover_timeout(3600)
        client.add_capability("PARTITION_AWARE")
        client.on(MesosClient.SUBSCRIBED, self.subscribed)
        client.on(MesosClient.OFFERS, self.offers)
        client.on(MesosClient.UPDATE, self.update)
        client.on(MesosClient.ERROR, lambda message: emit("error", message))
        client.on(MesosClient.DISCONNECTED, lambda _: emit("disconnected", None))

    def subscribed(self, driver):
        self.driver = driver
        emit("registered", self.client.frameworkId)

    def offers(self, offers):
        for offer in offers:
            agent_id = offer.get_offer()["agent_id"]
            with self.lock:
                tasks = [self.task(agent_id, *each) for each in self.waiting]
                self.waiting = []
            if tasks:
                offer.accept(tasks, {"filters": {"refuse_seconds": 0.1}})
            else:
                offer.decline({"filters": {"refuse_seconds": 0.1}})

    def update(self, update):
        status = update["status"]
        self.agent_of[status["task_id"]["value"]] = status["agent_id"]["value"]
        emit(status["state"], status["task_id"]["value"])

    def task(self, agent_id, name, text):
        return {
            "name": name,
            "task_id": {"value": name},
            "agent_id": agent_id,
            "resources": resources(),
            "command": {"value": text},
        }

    # Commands from stdin.

    def launch(self, what):
        with self.lock:
            self.waiting.append(what)

    def kill(self, name):
        self.driver.kill(self.agent_of[name], name)

    def reconcile(self, names):
        self.driver.reconcile([{"task_id": {"value": name}} for name in names])


def main():
    scheduler = CommandScheduler()
    loop = threading.Thread(target=scheduler.client.register, daemon=True)
    loop.start()
    for line in sys.stdin:
        [(what, value)] = json.loads(line).items()
        if what == "stop":
            # Keep the client from reconnecting when the stream ends.
            scheduler.client.tearDown()
            scheduler.driver.tearDown()
            loop.join()
            break
        getattr(scheduler, what)(value)


main()
