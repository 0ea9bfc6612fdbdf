"""A client that runs tasks with Yelp's Task Processing library for Apache Mesos.

Usage: `python task_processing_program.py '{"master": "HOST:PORT", "pool": "batch", "retries": 1}'`.

It uses only agents with that pool attribute, and retries a failed task `retries` times. With null,
it reports each task state unchanged. It prints events and task output as JSON lines. The commands
on stdin are {"run": {"name": ..., "cmd": ..., ...}} and {"kill": "id"}. At EOF it tears down the
framework.
"""

import json
import os
import sys
from threading import Lock, Thread

from task_processing.plugins.mesos import logging_executor
from task_processing.task_processor import TaskProcessor

CONFIG = json.loads(sys.argv[1])
OUTPUT_LOCK = Lock()
# The timeout of each log request. The default is five seconds.
logging_executor.LOG_REQUEST_TIMEOUT = 60


def emit(what, value):
    with OUTPUT_LOCK:
        sys.stdout.write(json.dumps([what, value]) + "\n")
        sys.stdout.flush()


def print_log_line(task_id, line, stream):
    emit(stream, line)


def print_events(events):
    while True:
        event = events.get()
        if event.kind == "control":
            emit("control", event.message)
        else:
            raw = event.raw
            agent = raw.offer.agent_id if event.platform_type == "staging" else raw.agent_id
            tries = event.extensions.get("RetryingExecutor/tries")
            emit(event.platform_type, [event.task_id, agent.value, tries])


def main():
    processor = TaskProcessor()
    processor.load_plugin("task_processing.plugins.mesos")

    def made(provider, **config):
        return processor.executor_from_config(provider, config)

    mesos = made("mesos_task", role="*", pool=CONFIG["pool"], mesos_address=CONFIG["master"])
    top = mesos
    if CONFIG["retries"] is not None:
        top = made(
            "logging", downstream_executor=mesos, handler=print_log_line, format_string="{line}"
        )
        top = made("retrying", downstream_executor=top, retries=CONFIG["retries"])
    Thread(target=print_events, args=[top.get_event_queue()], daemon=True).start()
    for line in sys.stdin:
        [(what, value)] = json.loads(line).items()
        if what == "run":
            top.run(mesos.TASK_CONFIG_INTERFACE(uuid="1", containerizer="MESOS", **value))
        else:
            top.kill(value)
    mesos.stop()
    # The retry and log threads never exit. Hold the lock so that no output line is cut off.
    with OUTPUT_LOCK:
        os._exit(0)


main()
