"""The real agent core in virtual time, with modelled processes and a link that has latency."""

import math
import re
from dataclasses import dataclass

from agent.core.agent import AgentCore
from agent.core.recovery import Record
from agent.core.state import effects
from agent.core.state.agent_state import Settings
from agent.core.state.check_state import Outcome
from agent.core.state.records import Exit, Progress
from agent.core.tasks import images
from agent.core.tasks.environment import command_variables
from agent.templates.rendering import render_all
from mesos_py.base.consumption import Consumption
from mesos_py.model import image_lookups, templates
from mesos_py.model.task_features import TASK_FEATURES
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.agent_pb2 import Event
from mesos_py.version import VERSION

_START_S = 0.05


@dataclass(frozen=True)
class Program:
    """The behaviour of a command such as "work run_s=5 code=1". Other words are ignored.

    Attributes:
        healthy_s: When health checks start to pass.
        stop_s: How long it takes to exit after SIGTERM.
    """

    run_s: float = math.inf
    code: float = 0
    healthy_s: float = 0.0
    stop_s: float = 0.1
    peak_mb: float = 0
    cpu_s: float = 0

    @classmethod
    def parse(cls, command):
        pairs = re.findall(r"\b(\w+_s|code|peak_mb)=(\S+)", command)
        return cls(**{name: float(value) for name, value in pairs})


class Process:
    """A task's container. Set `sick` to fail its health checks."""

    def __init__(self, host, spec):
        self.host, self.spec, self.info = host, spec, spec.holders[0]
        self.task_id, self.command = self.info.task_id.value, self.info.command.value
        self.env = spec.command_environment
        self.job, self.index = self.env["MESOS_PY_JOB"], int(self.env["MESOS_PY_INSTANCE"])
        self.run = int(self.env.get("MESOS_PY_RUN", 0))
        self.program = self.work = Program.parse(self.command)
        self.launched_s = host.cluster.loop.now_s
        self.started_s = self.signalled_s = self.ended_s = self.wait_status = None
        self.signals = []
        self.image_digest = ""
        self.sick = self.passed_check = self.failed = False
        # The output of each template that the process has, and how often that was refreshed.
        self.rendered = [output for output, _ in self.render(self.info.templates.endpoints)]
        self.refreshes = 0

    def render(self, endpoints, successor=None):
        given = (successor or self.info).templates
        env = command_variables(successor.command) if successor else self.env
        values = {
            "constants": given.constants,
            "env": env,
            "secrets": {},
            "endpoints": endpoints,
            "forwarding": given.uses_addresses and self.host.cluster.forwarding,
        }
        return render_all(values | {"texts": [each.text for each in given.templates]})

    def refresh(self, refresh):
        self.refreshes += 1
        outdated, problem = False, ""
        for position, (output, error) in enumerate(self.render(refresh.endpoints)):
            if error:
                problem = error
            elif self.info.templates.templates[position].on_change == templates.RESTART:
                outdated |= output != self.rendered[position]
            else:
                self.rendered[position] = output
        return templates.Result(refresh.token, outdated, problem)

    def __repr__(self):
        return f"<{self.task_id} {self.command!r} on {self.host.name}>"

    @property
    def alive(self):
        return self.ended_s is None

    @property
    def serving(self):
        """Whether it would answer a request now."""
        if self.started_s is None or not self.alive or self.signals or self.sick:
            return False
        return self.host.cluster.loop.now_s - self.started_s >= self.program.healthy_s

    @property
    def at_fault(self):
        """Whether it has given the scheduler a reason to count a failure."""
        if self.failed or self.sick or self.program.healthy_s == math.inf:
            return True
        info = self.info
        timeout_ns = (
            info.max_completion_time.nanoseconds - info.kill_policy.grace_period.nanoseconds
        )
        return 0 < timeout_ns / 1e9 <= (self.ended_s or 0) - self.launched_s

    def exit(self, code):
        self.failed = bool(code) or not self.run
        self.host.end(self, int(code) << 8)


class _Volumes:
    def create(self, volumes):
        pass

    def destroy(self, volumes, generation):
        pass


class Host:
    """A machine with an agent. Set `broken` to make every new process exit with an error."""

    def __init__(self, cluster, name, resources, attributes):
        self.services = {}
        self.cluster, self.name = cluster, name
        self.attributes = {"hostname": name} | {k: str(v) for k, v in attributes.items()}
        self.link = None
        self.partitioned = self.broken = self.full = self.has_local_build = False
        self._info = _agent_info(name, resources, attributes)
        self._checkpoint, self._processes = {}, {}
        # The digest that every tag has on this host, and how long a pull takes.
        self.image_digest, self.pull_s = "", 0
        # The lookups of tags so far, how long the next one takes, and why it fails.
        self.lookups, self.lookup_s, self.lookup_problem = [], 0.1, ""
        # What an environment gets on this host, unless its task asks for other versions.
        self.versions = pb.VenvVersions(python="3.13.1", packages=["torch==2.0"])
        self._timer_s = math.inf
        self._boot()

    @property
    def id(self):
        return self._core.state.agent_id

    def uuid(self):
        return self.cluster.uuid()

    def container_id(self):
        return self.uuid().hex()

    def _boot(self):
        provided = frozenset({"docker", "networks", "rlimits", images.FEATURE})
        settings = Settings("/agent", "", boot_id=self.container_id(), provided=provided)
        self._core = AgentCore(settings, self._info, self, _Volumes())
        records = [Record(kind, key, data) for (kind, key), data in self._checkpoint.items()]
        self._core.restore(sorted(records, key=lambda each: each.key), self.cluster.now())
        self._input(self._core.on_rebooted)

    def report_progress(self, **progress):
        """Act as the supervisor of every container."""
        for container_id in list(self._core.state.containers):
            self._input(self._core.on_container_progressed, container_id, Progress(**progress))

    def advertise_runtimes(self, *names):
        """Register again with these image runtimes."""
        self._info.image_runtimes.CopyFrom(pb.AgentInfo.ImageRuntimes(names=names))
        self.partition()
        self.heal()
        self.cluster.run_for(1)

    def drop_feature(self, name):
        """Register again without one of the task features, like an older agent."""
        self._info.task_features.remove(name)
        self.partition()
        self.heal()
        self.cluster.run_for(1)

    # --- Faults ----------------------------------------------------------------------------------

    def partition(self):
        """Cut the agent off. Its processes keep running, and messages in flight are lost."""
        self.cluster.log(f"{self.name} is cut off")
        self.partitioned = True
        if self.link is not None:
            self.cluster.disconnect_agent(self.link)
            self.closed("partition")

    def heal(self):
        self.partitioned = False
        self.register()

    def reboot(self, down_s=5, wipe=False):
        """Restart the machine. With `wipe`, the agent loses its work directory and its ID."""
        self.partition()
        self.cluster.log(f"{self.name} reboots")
        while self._processes:
            self._processes.popitem()[1].ended_s = self.cluster.loop.now_s
        if wipe:
            self._checkpoint.clear()
            self._info.ClearField("id")
        self._boot()
        self.cluster.after(down_s, self.heal)

    # --- The link to the master ------------------------------------------------------------------

    def register(self):
        if self.link is None and not self.partitioned:
            self.cluster.log(f"{self.name} registers")
            self.link = self.cluster.connect(self)
            call = self._core.register_call(VERSION, 1)
            call.register.service_forwarding = self.cluster.forwarding
            self._send(call)

    def closed(self, reason):
        self.link = None
        self._core.on_disconnected()
        self.cluster.after(self.cluster.random.uniform(0.1, 3), self.register)

    def receive(self, event):
        if event.type == Event.REFUSED and not event.refused.final:
            return  # The master closes the stream, and the agent retries.
        if event.type in (Event.REFUSED, Event.SHUTDOWN):
            self.partitioned = True
            self._input(self._core.on_master_shutdown, "removed")
        elif event.type == Event.SERVICES:
            self._transmit(lambda: self._on_services(event.services))
        else:
            self._transmit(lambda: self._input(self._core.on_master_event, event))

    def _on_services(self, update):
        merged = ({} if update.complete else self.services) | {s.ip: s for s in update.services}
        self.services = {ip: each for ip, each in merged.items() if each.name}

    def _send(self, call):
        # The two cores must not share a mutable message.
        copy = type(call).FromString(call.SerializeToString())
        self._transmit(lambda: self.cluster.agent_call(self.link, copy))

    def _transmit(self, deliver):
        if (link := self.link) is not None:
            self.cluster.after(self.cluster.latency_s, lambda: self.link == link and deliver())

    # --- The agent's shell -----------------------------------------------------------------------

    def _input(self, method, *arguments):
        method(*arguments, self.cluster.now())
        for kind, key, data in self._core.take_changes():
            if data is None:
                self._checkpoint.pop((kind, key), None)
            else:
                self._checkpoint[kind, key] = data
        for effect in self._core.take_effects():
            self._run(effect)
        due_s = self._core.next_deadline_s()
        if due_s is not None and due_s < self._timer_s:
            self._timer_s = max(due_s, self.cluster.loop.now_s)
            self.cluster.loop.at(self._timer_s, self._on_timer, self._timer_s)

    def _on_timer(self, at_s):
        if at_s == self._timer_s:
            self._timer_s = math.inf
            self._input(self._core.on_time)

    def _run(self, effect):
        match effect:
            case effects.SendMaster(call):
                self._send(call)
            case effects.LaunchContainer(spec):
                process = self._processes[spec.container_id] = Process(self, spec)
                self.cluster.launched(process)
                if self.pull_s:
                    self._core.on_container_waiting(
                        spec.container_id, "pulling", self.cluster.now()
                    )
                self._later(_START_S + self.pull_s, self._start, process)
            case effects.KillContainer(container_id, signal) if container_id in self._processes:
                self._signal(self._processes[container_id], signal)
            case effects.RefreshTemplates(container_id, refresh):
                self._later(0, self._refresh, self._processes[container_id], refresh)
            case effects.PrepareSuccessor(container_id, request):
                delay_s = self.pull_s if request.downloads else 0
                self._later(delay_s, self._prepare, self._processes[container_id], request)
            case effects.LookUpImage(framework_id, lookup):
                self.lookups.append(lookup)
                self.cluster.after(self.lookup_s, lambda: self._look_up(framework_id, lookup))
            case effects.StartProbe(container_id) if container_id in self._processes:
                self._later(0, self._probe, self._processes[container_id], effect)

    def _later(self, delay_s, action, process, *arguments):
        if delay_s < math.inf:
            self.cluster.after(delay_s, lambda: process.alive and action(process, *arguments))

    def _start(self, process):
        container_id = process.spec.container_id
        missing = self.cluster.missing_uris & {each.value for each in process.info.command.uris}
        lost, away = self.cluster.lost_outputs, self.cluster.away_outputs
        for task_id in (lost | away) & {each.task_id for each in process.info.outputs_from}:
            found = pb.MissingOutputs(task_id=task_id, reason="removed", is_lost=task_id in lost)
            self._input(self._core.on_outputs_missing, container_id, found)
            missing = {task_id}
        if process.signals or missing:
            process.failed = bool(missing)
            self._remove(process, "does not start")
            self._input(self._core.on_container_failed, container_id, "failed to fetch")
            return
        if self.full:
            process.failed = True
            self._remove(process, "does not fit")
            exit = Exit(None, failure="No space left on device", is_unfit=True)
            self._input(self._core.on_container_unfit, container_id, exit)
            return
        process.started_s = self.cluster.loop.now_s
        process.image_digest = process.info.container.image_digest or self.image_digest
        if self.has_local_build:
            process.image_digest = ""
        self._core.on_image_resolved(container_id, process.image_digest)
        self._input(self._core.on_container_started, container_id, 100)
        if process.info.venv and not process.info.HasField("venv_versions"):
            self._input(self._core.on_venv_built, container_id, self.versions)
        program = Program(run_s=0.1, code=1) if self.broken else process.program
        process.work = program
        self._later(program.run_s, self._finish, process)

    def _finish(self, process):
        process.exit(process.work.code)

    def _signal(self, process, signal):
        self.cluster.log(f"{process} gets {signal.name}")
        if not process.signals:
            process.signalled_s = self.cluster.loop.now_s
        process.signals.append(signal.name)
        if process.started_s is not None:
            delay_s = process.program.stop_s if signal == effects.Signal.TERM else 0
            self._later(delay_s, self.end, process, int(signal))

    def _prepare(self, process, request):
        task = request.task
        errors = [error for _, error in process.render(task.templates.endpoints, task) if error]
        if self.cluster.missing_uris & {each.value for each in task.command.uris}:
            errors.append("failed to fetch")
        self._answer(process, templates.Result(request.token, problem="".join(errors[:1])))

    def _refresh(self, process, refresh):
        self._answer(process, process.refresh(refresh))

    def _answer(self, process, result):
        key = process.spec.framework_id, templates.EXECUTOR_ID
        data = templates.encode({process.task_id: result})
        self._input(lambda _: self._core.on_executor_message(key, data))

    def _look_up(self, framework_id, lookup):
        problem = self.lookup_problem or ("" if self.image_digest else "manifest unknown")
        answer = image_lookups.Answer(lookup.token, "" if problem else self.image_digest, problem)
        key, data = (framework_id, image_lookups.EXECUTOR_ID), image_lookups.encode_answer(answer)
        self._input(lambda _: self._core.on_executor_message(key, data))

    def _probe(self, process, probe):
        process.passed_check |= process.serving
        outcome = Outcome(process.serving, None, "probed")
        self._input(
            self._core.on_probe_ended, probe.container_id, probe.kind, probe.number, outcome
        )

    def end(self, process, wait_status):
        process.wait_status = wait_status
        self._remove(process, Exit(wait_status).text("has"))
        used = Consumption(int(process.program.peak_mb * 2**20), process.program.cpu_s)
        exit = Exit(wait_status, used=used)
        self._input(self._core.on_container_ended, process.spec.container_id, exit)

    def _remove(self, process, how):
        self.cluster.log(f"{process} {how}")
        process.ended_s = self.cluster.loop.now_s
        del self._processes[process.spec.container_id]


def _agent_info(name, resources, attributes):
    info = pb.AgentInfo(hostname=name, port=5051, task_features=TASK_FEATURES)
    info.resources.extend(Resources.parse_reserved(resources).to_proto())
    for key, value in attributes.items():
        if isinstance(value, str):
            info.attributes.add(name=key, type=pb.Value.TEXT).text.value = value
        else:
            info.attributes.add(name=key, type=pb.Value.SCALAR).scalar.value = value
    return info
