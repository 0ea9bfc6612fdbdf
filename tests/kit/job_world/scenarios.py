"""Random scenarios of requests and faults, after which the jobs must converge."""

import contextlib
import math
import random

from mesos_py.errors import Conflict, InvalidValue, NotFound
from tests.kit.job_world.cluster import AGENT_TIMEOUT_S
from tests.kit.job_world.invariants import SECRET, Rules, require
from tests.kit.job_world.world import ENDED_UPDATES, HTTP, World, batch, service, system

_STEPS = 25
_CONVERGE_S = 1500
_GOOD = ("", "", "stop_s=3", "stop_s=inf", "healthy_s=4")
_BAD = ("bad run_s=0.5 code=1", "bad run_s=7", "bad healthy_s=inf")


class Scenario:
    """The run of one seed. Every job fits once the faults are over."""

    def __init__(self, seed):
        self._random = random.Random(seed)
        self.world = world = World(0, seed=seed, latency_s=self._pick(0.002, 0.002, 0.05, 0.3))
        for number in range(self._pick(3, 4)):
            host = world.add_host(8, rack=f"r{number % 2}")
            world.create_volume(host, "db", f"db-{number}")
        kinds = [self._service] * 3 + [self._exclusive, self._system, self._batch, self._periodic]
        self._kinds = {f"j{n}": self._pick(*kinds) for n in range(self._pick(1, 1, 2, 3))}
        if seed % 3 == 2:
            self._kinds["gang"] = self._gang
        self._jobs = {}
        # The guarantee holds only if every version of a job asks for it.
        self._at_most_once = seed % 4 == 0

    def _pick(self, *choices):
        return self._random.choice(choices)

    def _some(self, **fields):
        return {key: value for key, value in fields.items() if self._random.random() < 0.35}

    def run(self):
        for name in self._kinds:
            self._apply(name)
        self.world.run_for(self._pick(0, 20, 20))
        for _ in range(_STEPS):
            with contextlib.suppress(Conflict, NotFound):
                self._pick(self._request, self._fault)()
            self.world.run_for(self._pick(0, 0.004, 0.06, 0.5, 2, 5, 12, 30))
        self._end_faults()
        _wait(self.world, _unfinished_update)
        self._replace_bad_versions()
        check_convergence(self.world)
        check_quiet_restart(self.world)
        check_deletion(self.world)

    # --- Jobs ------------------------------------------------------------------------------------

    def _command(self):
        return f"v{self._random.randrange(100)} {self._pick(*_GOOD, *_GOOD, *_BAD)}".strip()

    def _common(self):
        return {"cpus": 0.25} | self._some(secret_env=["TOKEN"], role="other", kill_grace="2s")

    def _update(self, **fields):
        timing = {"stable_for": self._pick("0s", "3s", "10s"), "deadline": "90s"}
        return timing | self._some(rollback=False, failures=1) | fields

    def _service(self, name):
        surge, unavailable = self._pick((1, 0), (1, 0), (0, 1), (2, 1), (0, 2), (3, 0))
        canary = self._pick({}, {}, {"canary": 1}, {"canary": 2, "promote": "manual"})
        return service(
            name,
            self._command(),
            instances=self._pick(1, 2, 3, 4),
            update=self._update(surge=surge, unavailable=unavailable, **canary),
            **self._common(),
            **self._pick(HTTP, HTTP, {"ports": HTTP["ports"], "drain": "2s"}, {}),
            **self._some(replace_after=self._pick("never", "15s"), spread=["rack"]),
            **self._pick({}, {}, {"require": {"rack": "r0"}}, {"avoid": {"hostname": "h0"}}),
        )

    def _exclusive(self, name):
        choices = [
            {"max_per": {"hostname": 1}},
            {"max_per": {"rack": 2}, "replace_after": "never"},
            {"ports": [{"name": "http", "host": 31050 + int(name[1:])}]},
        ]
        if name == "j0":
            choices += [{"volume": "db-{index}", "role": "db"}] * 2
        fields = self._common() | HTTP | self._pick(*choices)
        count = self._pick(1, 2, 3)
        return service(name, self._command(), instances=count, update=self._update(), **fields)

    def _system(self, name):
        fields = self._common() | self._pick(HTTP, {}) | self._some(require={"rack": "r0"})
        update = self._update(**self._some(surge=1, canary=1))
        return system(name, self._command(), update=update, **fields)

    def _batch(self, name):
        command = f"run_s={self._pick(0.01, 3, 15, 40)} code={self._pick(0, 0, 0, 1)}"
        fields = self._some(
            parallel=2, retries=2, timeout="20s", replace_after="never", max_per={"hostname": 1}
        )
        return batch(name, command, instances=self._pick(1, 2, 5), **self._common(), **fields)

    def _periodic(self, name):
        schedule = self._pick({"every": "25s"}, {"cron": "* * * * *"}) | self._some(late="5s")
        schedule["overlap"] = self._pick("skip", "allow", "replace")
        return self._batch(name) | {"schedule": schedule, "instances": self._pick(1, 2)}

    def _gang(self, name):
        job = self._pick(self._batch, self._batch, self._periodic)(name)
        job.pop("parallel", None)
        # Members that exit at once could not overlap with a restart that comes too early.
        job["command"] += " stop_s=inf"
        gang = self._some(per_agent=self._pick(1, 2), torch=True, until_leader_exits=True)
        return job | {"instances": self._pick(2, 3), "gang": gang or True}

    def _apply(self, name, job=None):
        job = self._jobs[name] = dict(job or self._kinds[name](name))
        if self._at_most_once and job["type"] != "system":
            job["replace_after"] = "never"
        if self._at_most_once and job["type"] == "service":
            job["update"] = self._update(surge=0, unavailable=1)
        self.world.apply(job, secrets={"env": dict.fromkeys(job.get("secret_env", ()), SECRET)})
        if job.get("gang") and job.get("retries"):
            # The random faults rarely restart a gang while it has room to start again.
            self.world.after(2, lambda: self._fail_member(name))

    def _fail_member(self, name):
        if members := [each for each in self.world.alive(name) if each.started_s]:
            members[-1].exit(1)

    # --- Steps -----------------------------------------------------------------------------------

    def _request(self):
        name = self._pick(*self._kinds)
        job = self._jobs[name]
        action = self._pick(
            *("apply", "edit", "edit", "scale", "start", "promote") * 2,
            *("label", "restart", "rollback", "stop", "delete"),
        )
        if action == "edit" and job["type"] != "batch":
            self._apply(name, job | {"command": self._command()})
        elif action in ("apply", "edit"):
            self._apply(name)
        elif action == "label":
            self._apply(name, job | {"labels": {"time": str(self.world.now_s)}})
        elif action == "delete":
            self.world.delete(name)
        else:
            body = {"instances": self._pick(0, 1, 2, 3)} if action == "scale" else {}
            # Not every action suits every type of job.
            with contextlib.suppress(InvalidValue):
                self.world.post(name, action, **body)

    def _fault(self):
        world, pick = self.world, self._pick
        host = pick(*world.hosts.values())
        process = pick(*[each for each in world.alive() if each.started_s] or [None])

        def partition():
            host.partition()
            world.after(pick(2, AGENT_TIMEOUT_S + 1, 60, 120), host.heal)

        def drain():
            world.drain(host)
            world.after(pick(15, 40), lambda: self._reactivate(host))

        def limit():
            world.set_role("other", limits={"cpus": 0.5})
            world.after(pick(5, 30), lambda: world.set_role("other"))

        def crowd():
            # The array fills the cluster, and its guarantee revokes the other jobs' tasks.
            world.set_role("crowd", guarantees={"cpus": 8 * len(world.hosts)})
            world.after(20, lambda: world.set_role("crowd"))
            world.apply(batch("crowd", "run_s=15", role="crowd", cpus=8, instances=3, paused=True))
            world.post("crowd", "start")

        def crash_soon():
            world.shell.crash_at = world.shell.effects + self._random.randrange(12)

        pick(
            *(partition, crash_soon) * 2,
            drain,
            pick(limit, crowd),
            world.shell.break_streams,
            lambda: world.fail_over(pick(0.1, 1, 5, 70)),
            lambda: world.shell.crash(pick(0.1, 30)),
            lambda: host.reboot(pick(2, 40)),
            lambda: world.schedule_maintenance(*pick([host], [host], [])),
            lambda: process and process.exit(pick(0, 1)),
            lambda: process and setattr(process, "sick", process.info.HasField("health_check")),
        )()

    def _reactivate(self, host):
        with contextlib.suppress(Conflict, NotFound, InvalidValue):
            self.world.reactivate(host)

    def _end_faults(self):
        world = self.world
        world.log("the faults end")
        world.shell.crash_at = math.inf
        with contextlib.suppress(NotFound):
            world.delete("crowd")
        world.schedule_maintenance()
        for host in world.hosts.values():
            host.heal()
        for name in world.names():
            with contextlib.suppress(Conflict, NotFound):
                if "schedule" in (job := world.definition(name)):
                    self._apply(name, job | {"paused": True})
        world.run_for(45)
        for host in world.hosts.values():
            self._reactivate(host)

    def _replace_bad_versions(self):
        world = self.world
        for name in world.names():
            status = world.status(name)
            if status["type"] != "batch" and status["state"] not in ("stopped", "deleting"):
                job = world.definition(name)
                waits = status["update"]["state"] == "halted" or "promote" in job["update"]
                if waits or "bad" in job["command"]:
                    update = job["update"] | {"promote": "auto"}
                    self._apply(name, job | {"command": "fixed", "update": update})


def _wait(world, find_problem):
    end_s = world.now_s + _CONVERGE_S
    while problems := [found for name in world.names() if (found := find_problem(world, name))]:
        require(world.now_s < end_s, "converges", *problems)
        world.run_for(5)


def _unfinished_update(world, name):
    update = world.status(name)["update"]
    if update and update["state"] not in (*ENDED_UPDATES, "awaiting_promotion"):
        return f"{name} has an endless update: {update} {world.wait_reason(name)}"
    return None


def _difference(world, name):
    """Describe how a job's processes differ from its definition, or return None."""
    status, job, alive = world.status(name), world.definition(name), world.alive(name)
    if status["type"] == "batch" or status["state"] == "stopped":
        done = not alive and world.is_idle(name)
    else:
        if status["type"] == "system":
            hosts = sorted(host.name for host in world.hosts.values() if Rules(job).allows(host))
            done = world.placement(name) == hosts
        else:
            done = [each.index for each in alive] == list(range(job.get("instances", 1)))
        done &= status["state"] == "running" and status["ready"] == len(alive)
        done &= all(each.serving and each.command == job["command"] for each in alive)
    done &= {each.task_id for each in alive} == {task["task_id"] for task in status["tasks"]}
    return None if done else f"{name} has {alive} and the status {status}"


def check_convergence(world):
    """Check that the agents come to run exactly what the jobs define."""
    _wait(world, _difference)
    world.run_for(15)
    strays = [each for each in world.alive() if each.job not in world.names()]
    require(not strays and not world.orphans(), "converges", "orphans:", strays, world.orphans())


def check_quiet_restart(world):
    """Check that a crash and a failover of a converged cluster launch and kill nothing."""
    before = world.launches(), world.alive(), world.endpoints()
    for restart in (world.shell.crash, world.fail_over):
        restart()
        world.run_for(2 * AGENT_TIMEOUT_S)
        after = world.launches(), world.alive(), world.endpoints()
        require(before == after, "quiet-restart", before[1], "became", after[1])


def check_deletion(world):
    """Check that deleted jobs leave no process, record or framework."""
    for name in world.names():
        # A crash may have lost only the reply.
        with contextlib.suppress(NotFound):
            world.delete(name)
    _wait(world, lambda _, name: f"{name} is not deleted")
    # A volume outlives its job, and so does the record of its agent.
    for volume in world.volumes():
        with contextlib.suppress(NotFound):
            world.request("POST", "/volumes:forget", {key: volume[key] for key in ("id", "role")})
    world.run_for(600)
    left = [*world.alive(), *world.shell.records, *world.core.cluster.frameworks]
    require(set(left) <= {"jobs/format"}, "bounded", "left after deletion:", left)


def run(seed):
    """Run a scenario, and return how often each check applied."""
    scenario = Scenario(seed)
    try:
        scenario.run()
    except Exception as error:
        error.add_note(f"For the timeline, run: python -m tests.kit.job_world {seed}")
        raise
    return scenario.world.invariants.applied
