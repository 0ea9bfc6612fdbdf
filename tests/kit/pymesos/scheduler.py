"""A scheduler that uses only pymesos and prints its events as JSON lines.

Usage: `python scheduler.py '{"master": "HOST:PORT", "id": "", "executor": ""}'`. With an ID it
resubscribes as that framework. With an executor command, tasks use that executor.

The commands on stdin are JSON lines with one key: {"launch": ["name", "text"]}, {"group_launch":
[["name", "text"], ...]} for the default executor, {"kill": "name"}, {"message": "text"} for the
executor, {"reconcile": null} and {"stop": null}. At EOF it exits without a teardown.
"""

import getpass
import json
import sys
import threading

from addict import Dict
from pymesos import MesosSchedulerDriver, Scheduler, decode_data, encode_data

CONFIG = json.loads(sys.argv[1])
SIZE = {"cpus": 0.1, "mem": 32}


def emit(what, value):
    sys.stdout.write(json.dumps([what, value]) + "\n")
    sys.stdout.flush()


def resources():
    return [{"name": n, "type": "SCALAR", "scalar": {"value": v}} for n, v in SIZE.items()]


def executor():
    return {
        "executor_id": {"value": "echo"},
        "name": "echo",
        "command": {"value": CONFIG["executor"]},
        "resources": resources(),
    }


class CommandScheduler(Scheduler):
    """A scheduler that launches the queued tasks on the next offer."""

    def __init__(self):
        self.lock = threading.Lock()
        self.waiting = []
        self.groups = []
        self.agent_of = {}

    def registered(self, driver, framework_id, master_info):
        emit("registered", framework_id.value)

    def reregistered(self, driver, master_info):
        emit("reregistered", driver.framework_id)

    def disconnected(self, driver):
        emit("disconnected", None)

    def error(self, driver, message):
        emit("error", message)

    def resourceOffers(self, driver, offers):
        for offer in offers:
            with self.lock:
                tasks = [self.task(offer, *each) for each in self.waiting]
                self.waiting = []
                group = self.groups.pop() if self.groups else None
            if group is not None:
                driver.acceptOffers(offer.id, [self.group(driver, offer, group)])
                continue
            # Launching no tasks declines the offer.
            driver.launchTasks(offer.id, tasks, Dict(refuse_seconds=0.1))

    def statusUpdate(self, driver, update):
        self.agent_of[update.task_id.value] = update.agent_id.value
        emit(update.state, update.task_id.value)

    def frameworkMessage(self, driver, executor_id, agent_id, message):
        emit("message", decode_data(message).decode())

    def task(self, offer, name, text):
        task = Dict()
        task.task_id.value = task.name = name
        task.agent_id.value = offer.agent_id.value
        task.resources = resources()
        if CONFIG["executor"]:
            task.executor = executor()
            task.data = encode_data(text.encode())
        else:
            task.command.value = text
        return task

    def group(self, driver, offer, asked):
        """Build a LAUNCH_GROUP operation for the default executor."""
        operation = Dict()
        operation.type = "LAUNCH_GROUP"
        operation.launch_group.executor = {
            "type": "DEFAULT",
            "executor_id": {"value": "pod"},
            "framework_id": {"value": driver.framework_id},
            "resources": [*resources(), {"name": "disk", "type": "SCALAR", "scalar": {"value": 8}}],
        }
        tasks = [self.task(offer, *each) for each in asked]
        operation.launch_group.task_group.tasks = tasks
        return operation

    # Commands from stdin.

    def group_launch(self, driver, what):
        with self.lock:
            self.groups.append(what)

    def launch(self, driver, what):
        with self.lock:
            self.waiting.append(what)

    def kill(self, driver, name):
        driver.killTask(Dict(value=name))

    def message(self, driver, text):
        agent_id = Dict(value=next(iter(self.agent_of.values())))
        driver.sendFrameworkMessage(Dict(value="echo"), agent_id, encode_data(text.encode()))

    def reconcile(self, driver, _):
        driver.reconcileTasks([])


def main():
    framework = {
        "user": CONFIG.get("user") or getpass.getuser(),
        "name": "pymesos",
        "hostname": "localhost",
        "checkpoint": True,
        "failover_timeout": 3600,
    }
    if CONFIG["id"]:
        framework["id"] = {"value": CONFIG["id"]}
    scheduler = CommandScheduler()
    login = CONFIG.get("login", {})
    driver = MesosSchedulerDriver(scheduler, framework, CONFIG["master"], use_addict=True, **login)
    driver.start()
    for line in sys.stdin:
        [(what, value)] = json.loads(line).items()
        if what == "stop":
            driver.stop()
            break
        getattr(scheduler, what)(driver, value)
    else:
        driver.stop(failover=True)
    driver.join()


main()
