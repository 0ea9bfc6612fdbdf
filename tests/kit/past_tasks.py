"""Write tasks that ended long ago into a running master's history."""

from contextlib import closing

from master.history import rows, store
from mesos_py.base.history_file import connect_beside, set_meta
from mesos_py.resources import Resources
from mesos_py.v1 import history_pb2
from mesos_py.v1 import types_pb2 as pb

HOUR = 3600


def ended_task(user, start_s, hours, *, gpus=0, busy=None, role="*", preempted=False):
    """Return the row of a task with 4 CPUs whose GPUs were `busy` for a part of the time."""
    task = pb.Task(user=user, allocation_role=role, launched_time=start_s)
    task.task_id.value, task.framework_id.value = f"{user}-{start_s}", "past"
    task.agent_id.value, task.ended_time = "former", start_s + hours * HOUR
    task.state = pb.TASK_KILLED if preempted else pb.TASK_FINISHED
    task.resources.extend(
        Resources.parse("cpus:4;mem:8192" + f";gpus:{gpus}" * bool(gpus)).to_proto()
    )
    status = task.statuses.add(state=task.state)
    if preempted:
        status.reason = pb.TaskStatus.REASON_CONTAINER_PREEMPTED
    if busy is not None:
        status.total_usage.gpu_measured_seconds = gpus * hours * HOUR
        status.total_usage.gpu_busy_seconds = gpus * hours * HOUR * busy
    return rows.of_record(history_pb2.Record(task=task, framework_user=user), "former")


def outside_use(user, start_s, hours):
    """Return the row of an account that used one GPU outside the cluster."""
    use = history_pb2.OutsideUse(agent_id="former", user=user, gpu_seconds=hours * HOUR)
    use.began_time, use.ended_time = start_s, start_s + hours * HOUR
    return rows.of_outside_use(use)


def write(work_dir, made, pruned_until=0.0):
    with closing(connect_beside(work_dir / "history.sqlite", store.SCHEMA)) as db, db:
        db.execute("BEGIN IMMEDIATE")
        store.add(db, made)
        set_meta(db, "pruned_until", pruned_until)
