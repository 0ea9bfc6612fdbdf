"""An operator client for a master or an agent that uses only pymesos.

Usage: `python operator_client.py master|agent HOST:PORT`. It prints JSON lines with events, and
with the responses to calls on stdin such as ["getTasks"] and ["getMetrics", 1000000000].
"""

import json
import sys

from pymesos import MesosOperatorAgentDriver, MesosOperatorMasterDriver, OperatorMaster


def emit(what, value):
    sys.stdout.write(json.dumps([what, value]) + "\n")
    sys.stdout.flush()


class EventPrinter(OperatorMaster):
    """A subscriber that prints each event."""

    def taskAdded(self, task_info):
        emit("taskAdded", task_info["task_id"]["value"])

    def taskUpdated(self, task_info):
        emit(task_info["state"], task_info["status"]["task_id"]["value"])

    def frameworkAdded(self, framework_info):
        emit("frameworkAdded", framework_info["framework_info"]["name"])

    def frameworkRemoved(self, framework_info):
        emit("frameworkRemoved", framework_info["name"])

    def agentAdded(self, agent_info):
        emit("agentAdded", agent_info["agent_info"]["hostname"])

    def agentRemoved(self, agent_info):
        emit("agentRemoved", agent_info)


class Driver(MesosOperatorMasterDriver):
    """A driver that reports when it has subscribed."""

    def on_subscribed(self, info):
        super().on_subscribed(info)
        emit("subscribed", None)


def main():
    kind, address = sys.argv[1:]
    if kind == "master":
        driver = Driver(address, EventPrinter())
        driver.start()
    else:
        driver = MesosOperatorAgentDriver(address)
    for line in sys.stdin:
        method, *arguments = json.loads(line)
        emit(method, getattr(driver, method)(*arguments))
    if kind == "master":
        driver.stop()
        driver.join()


main()
