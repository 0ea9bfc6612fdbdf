"""Helpers that build resource plans and run them on the virtual cluster."""

import random
from collections import Counter
from pathlib import Path

from bench.plans.virtual import Load, PlannedCluster
from master.allocator.plan.tree import Tree
from master.allocator.quantities import count_fitting
from master.api.operator.plans import status
from master.api.operator.visibility import EVERYTHING
from master.plans import checks, parser, simulation
from master.plans.problems import raise_first
from mesos_py.allocation import AllocatorOptions
from mesos_py.resources import Resources
from mesos_py.v1.scheduler_pb2 import Call
from mesos_py.v1.types_pb2 import FrameworkInfo, Request

MEGOS = Path(__file__).parents[2] / "fixtures" / "plans" / "megos-figure-2.toml"
# The slot of `bench.plans.virtual`.
GROUP = '[[group]]\nname = "all"\nslot = "cpus:0.25;mem:512"\n'
# With these options, a share may be reclaimed from tasks of any age.
EAGER = AllocatorOptions(fair_share_wait_s=0.0)


def plan_text(consumers, options="", tables="", zone="UTC"):
    """Build a plan from the settings of each path, as in `{"web": "owned = 4"}`."""
    rows = "".join(
        f'  {{ path = "{path}"{", " if settings else ""}{settings} }},\n'
        for path, settings in consumers.items()
    )
    head = f'schema = 1\nconsumer = [\n{rows}]\n[plan]\nname = "test"\ntimezone = "{zone}"\n'
    return f"{head}{options}\n{tables}\n"


def load_plan(*args, **kwargs):
    checked = checks.check_text(plan_text(*args, **kwargs), 0.0)
    raise_first(checked.problems)
    return checked.plan


def targets(plan, capacity, wants, interval="", hosts=1):
    """Return the targets of the consumers in `wants`, as slots or as (cpus, mem, ...)."""
    tree = Tree(plan, plan.default_group, interval)
    vectors = {path: _vector(want) for path, want in wants.items()}
    found = simulation.simulate(tree, checks.Capacity(_vector(capacity), hosts), vectors)
    indexes = [tree.by_path[simulation.leaf_path(plan, path)].index for path in wants]
    if isinstance(capacity, int):
        return [found[0].total[index] for index in indexes]
    return [tuple(each.total[index] / 1000 for each in found) for index in indexes]


def _vector(amount):
    return (amount,) if isinstance(amount, int) else tuple(int(1000 * each) for each in amount)


def planned(sizes, consumers, options="", tables=GROUP, flags=None):
    """Return a virtual cluster with agents of these slot counts and a plan in force."""
    cluster = PlannedCluster(list(sizes), options=flags)
    cluster.apply(plan_text(consumers, options, tables))
    return cluster


class Placed(Load):
    """A framework that declares its tasks as one need with these `Request` fields, and obeys them.

    It does not use reservations. Without `user`, it has a user of its own.
    """

    def __init__(self, cluster, role, want, task, *, gpus=True, stated=True, user="", **need):
        self.need, self.host_of = need, {}
        self._user = user or f"user{len(cluster.core.cluster.frameworks)}"
        super().__init__(cluster, role, 0, task=task)
        if not gpus:
            c = cluster.core.cluster
            framework = c.frameworks[c.framework_of_link[self._link]]
            info = FrameworkInfo()
            info.CopyFrom(framework.info)
            info.id.value = framework.framework_id
            info.ClearField("capabilities")
            update = Call.UpdateFramework(framework_info=info)
            self._send(Call(type=Call.UPDATE_FRAMEWORK, update_framework=update))
        self.stated, self.want = stated, want
        request = Request(resources=task.to_proto(), count=want, **need)
        if stated:
            self._send(Call(type=Call.REQUEST, request=Call.Request(requests=[request])))
        self.set_needs_offers(True)

    def _send(self, call):
        if call.type == Call.SUBSCRIBE:
            call.subscribe.framework_info.user = self._user
        super()._send(call)

    def hosts(self):
        """Return the number of running tasks by host name."""
        return Counter(self.host_of[task_id] for task_id in self.running)

    def _launch(self):
        offers, seats = list(self.offers.values()), []
        for offer in offers:
            if offer.hostname in self.need.get("hosts", [offer.hostname]):
                count = count_fitting(Resources.from_proto("offer", offer.resources), self.task)
                seats += [offer] * min(count, self.need.get("per_agent") or count)
        missing = self.want - len(self.running)
        seats = [] if self.need.get("gang") and len(seats) < missing else seats[:missing]
        for offer in offers:
            tasks = [self.new_task(self.task, self.task_s) for each in seats if each is offer]
            for task in tasks:
                self.running[task.task_id.value] = self._cluster.loop.now_s
                self.host_of[task.task_id.value] = offer.hostname
            self.answer(offer, tasks, refuse_s=5.0)


def read_status(cluster):
    return status(cluster.core.cluster, EVERYTHING, cluster.now())


def consumer(cluster, path, group=0):
    """Return the status of a consumer."""
    return next(each for each in read_status(cluster).groups[group].consumers if each.path == path)


def random_consumers(rng: random.Random, capacity, *, restricted=True, capped=True):
    """Return the settings by path of a valid tree of up to three levels."""
    found = {}

    def add(parent, depth, budget):
        for number in range(rng.randint(1, 3) + (not parent)):
            path = f"{parent}/c{number}".lstrip("/")
            owned = rng.choice([0, rng.randint(0, budget // 2), rng.randint(0, budget)])
            budget -= owned
            settings = found[path] = {"owned": owned, "share_ratio": rng.choice([0, 1, 1, 2, 5])}
            settings["rank"] = rng.randint(0, 2)
            is_leaf = depth == 2 or rng.random() < 0.5
            if (is_leaf or capped) and rng.random() < 0.2:
                settings["limit"] = owned + rng.randint(0, capacity // 2)
            if (is_leaf or capped) and rng.random() < 0.15:
                settings["share_limit"] = rng.randint(0, capacity // 3)
            if not is_leaf:
                add(path, depth + 1, owned)
                continue
            if owned and rng.random() < 0.7:
                settings["lend"] = "true"
                if rng.random() < 0.4:
                    settings["lend_limit"] = rng.randint(0, owned)
            if rng.random() < 0.6:
                settings["borrow"] = "true"
                if rng.random() < 0.3:
                    settings["borrow_limit"] = rng.randint(0, capacity // 3)

    add("", 0, capacity)
    for settings in found.values() if restricted else ():
        for switch, key in (("lend", "lend_to"), ("borrow", "borrow_from")):
            if switch in settings and rng.random() < 0.25:
                settings[key] = f'["{rng.choice(list(found))}"]'
    return {
        path: ", ".join(f"{key} = {value}" for key, value in settings.items())
        for path, settings in found.items()
    }


def megos():
    return parser.load(MEGOS.read_text())
