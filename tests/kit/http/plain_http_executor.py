"""A Mesos executor that uses only the standard library and its environment variables.

Run it as `python -S plain_http_executor.py`. Task data is "finish", or "hold" to run until killed.
A message is echoed in reverse. If MESOS_CHECKPOINT is set, it waits for a lost agent and resends
what was not acknowledged.
"""

import base64
import contextlib
import http.client
import json
import os
import sys
import time
import uuid
from pathlib import Path

ENDPOINT = os.environ["MESOS_AGENT_ENDPOINT"]
IDS = {
    "framework_id": {"value": os.environ["MESOS_FRAMEWORK_ID"]},
    "executor_id": {"value": os.environ["MESOS_EXECUTOR_ID"]},
}
HEADERS = {"Content-Type": "application/json", "Accept": "application/json"}
# Unacknowledged tasks and updates.
tasks: dict = {}
updates: dict = {}


def emit(line):
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


def post(call):
    connection = http.client.HTTPConnection(ENDPOINT, timeout=120)
    connection.request("POST", "/api/v1/executor", json.dumps({**IDS, **call}), HEADERS)
    return connection, connection.getresponse()


def report(task_id, state):
    status = {"task_id": task_id, "state": state, "source": "SOURCE_EXECUTOR"}
    status["uuid"] = base64.b64encode(uuid.uuid4().bytes).decode()
    updates[status["uuid"]] = {"status": status}
    send(status)


def send(status):
    # A lost update is resent when the executor resubscribes.
    with contextlib.suppress(OSError, http.client.HTTPException):
        connection, response = post({"type": "UPDATE", "update": {"status": status}})
        response.read()
        connection.close()


def handle(event):
    emit(event["type"])
    if event["type"] == "LAUNCH":
        task = event["launch"]["task"]
        tasks[task["task_id"]["value"]] = task
        report(task["task_id"], "TASK_RUNNING")
        if base64.b64decode(task.get("data", "")) == b"finish":
            report(task["task_id"], "TASK_FINISHED")
    elif event["type"] == "KILL":
        report(event["kill"]["task_id"], "TASK_KILLED")
    elif event["type"] == "ACKNOWLEDGED":
        updates.pop(event["acknowledged"]["uuid"], None)
        tasks.pop(event["acknowledged"]["task_id"]["value"], None)
    elif event["type"] == "MESSAGE":
        data = base64.b64decode(event["message"]["data"])[::-1]
        connection, response = post(
            {"type": "MESSAGE", "message": {"data": base64.b64encode(data).decode()}}
        )
        response.read()
        connection.close()
    elif event["type"] == "SHUTDOWN":
        sys.exit(0)


def records(response):
    while line := response.readline():
        yield json.loads(response.read(int(line)))


def run_subscription():
    subscribe = {
        "unacknowledged_tasks": list(tasks.values()),
        "unacknowledged_updates": list(updates.values()),
    }
    connection, response = post({"type": "SUBSCRIBE", "subscribe": subscribe})
    if response.status == 200:
        for event in records(response):
            handle(event)
    connection.close()


def main():
    emit(json.dumps(dict(os.environ)))
    emit(f"{Path.cwd()} {os.getpgrp() == os.getpid()} {os.getsid(0) == os.getpid()}")
    while True:
        with contextlib.suppress(OSError, ValueError, http.client.HTTPException):
            run_subscription()
        if os.environ["MESOS_CHECKPOINT"] != "1":
            sys.exit(1)
        time.sleep(0.05)


if __name__ == "__main__":
    main()
