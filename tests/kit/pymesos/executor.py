"""A pymesos executor that echoes messages in upper case.

Task data is "finish" to end at once, or "hold" to run until killed.
"""

import sys

from addict import Dict
from pymesos import Executor, MesosExecutorDriver, decode_data, encode_data


def report(driver, task_id, state):
    status = Dict()
    status.task_id = task_id
    status.state = state
    driver.sendStatusUpdate(status)


def emit(line):
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


class Echo(Executor):
    """An executor that logs its callbacks to stdout in its sandbox."""

    def registered(self, driver, executor_info, framework_info, agent_info):
        emit("registered")

    def reregistered(self, driver, agent_info):
        emit("reregistered")

    def disconnected(self, driver):
        emit("disconnected")

    def launchTask(self, driver, task):
        report(driver, task.task_id, "TASK_RUNNING")
        if decode_data(task.data) == b"finish":
            report(driver, task.task_id, "TASK_FINISHED")

    def killTask(self, driver, task_id):
        report(driver, task_id, "TASK_KILLED")

    def frameworkMessage(self, driver, message):
        driver.sendFrameworkMessage(encode_data(decode_data(message).upper()))

    def shutdown(self, driver):
        emit("shutdown")


driver = MesosExecutorDriver(Echo(), use_addict=True)
driver.run()
