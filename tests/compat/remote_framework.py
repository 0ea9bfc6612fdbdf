"""A scheduler and executor that use only the released SDK.

The scheduler reads launch requests from stdin and prints events to stdout, as JSON lines.
"""

import json
import os
import sys

import mesos_py


def emit(**event):
    sys.stdout.write(json.dumps(event) + "\n")
    sys.stdout.flush()


class Executor(mesos_py.Executor):
    def __init__(self):
        self.tasks = {}

    def launch_task(self, driver, task):
        self.tasks[task.task_id.value] = task
        identity = json.dumps({"pid": os.getpid(), "sdk": mesos_py.__file__}).encode()
        driver.send_status(mesos_py.task_status(task, mesos_py.TASK_RUNNING, data=identity))

    def kill_task(self, driver, task_id, grace_s):
        if task := self.tasks.pop(task_id, None):
            driver.send_status(mesos_py.task_status(task, mesos_py.TASK_KILLED))


class Scheduler(mesos_py.Scheduler):
    def __init__(self):
        self.requests = []

    def registered(self, driver, framework_id, master_info):
        emit(state="REGISTERED", sdk=mesos_py.__file__)

    def resource_offers(self, driver, offers):
        for offer in offers:
            tasks = []
            for request in list(self.requests):
                if task := self._task(offer, **request):
                    self.requests.remove(request)
                    tasks.append(task)
                    break
            driver.launch_tasks(offer, tasks, filters=0.1)

    def _task(self, offer, name, host, command, volume):
        room = mesos_py.Room(offer)
        volumes = mesos_py.volumes_in(room.left)
        if host != offer.hostname or (volume and volume not in volumes):
            return None
        if not room.take(mesos_py.Resources.of(cpus=0.2, mem=64)):
            return None
        if command:
            return mesos_py.command_task(
                name, name, offer, command, cpus=0.1, mem=32, resources=volumes.get(volume)
            )
        program = [sys.executable, "-P", __file__, "executor"]
        executor = mesos_py.custom_executor("custom", program, cpus=0.1, mem=32)
        return mesos_py.executor_task(name, name, offer, executor, cpus=0.1, mem=32)

    def status_update(self, driver, status):
        details = {"pid": status.container_status.executor_pid, **json.loads(status.data or "{}")}
        emit(task=status.task_id.value, state=mesos_py.TaskState.Name(status.state), **details)


def main(argument):
    if argument == "executor":
        mesos_py.ExecutorDriver(Executor()).run()
        return
    scheduler = Scheduler()
    info = mesos_py.FrameworkInfo(
        name="remote", roles=["db"], checkpoint=True, failover_timeout=600
    )
    info.id.value = "remote"
    driver = mesos_py.SchedulerDriver(scheduler, info, argument)
    driver.start()
    for line in sys.stdin:
        scheduler.requests.append(json.loads(line))
    driver.stop()
    driver.join()


if __name__ == "__main__":
    main(sys.argv[1])
