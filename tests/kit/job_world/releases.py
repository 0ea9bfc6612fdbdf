"""Random histories of one service, judged by what its user remembers having deployed.

The checks compare that memory with the processes on the agents. They never read which versions
the scheduler considers stable. For a timeline, run `python -m tests.kit.job_world.releases SEED`.
"""

import contextlib
import itertools
import random
import sys
from collections import Counter
from dataclasses import dataclass

from mesos_py.errors import Conflict
from tests.kit.job_world.invariants import require
from tests.kit.job_world.marathon import Marathon
from tests.kit.job_world.world import service

_STEPS = 14
_CRASHES = "run_s=1 code=1"
_FIRST_USER = {"role": "shop", "user": "ann"}


@dataclass
class Release:
    """A file that has been deployed, and the count that it had last."""

    file: dict
    count: int
    was_scaled: bool = False


class History:
    """The run of one seed. `applied` counts how often each check had something to judge."""

    def __init__(self, seed):
        self._random, self._numbers = random.Random(seed), itertools.count(1)
        self.world = Marathon(2, 8, seed=seed)
        self.world.principal = self._owner = self._pick(None, "ci")
        self.applied = Counter()
        self._update = {"stable_for": "2s", "failures": 2, "canary": self._pick(0, 1)}
        # After a rollback, there is no previous release to which another one should lead.
        self._current = self._previous = None

    def run(self):
        self._deploy()
        steps = [self._deploy, self._deploy_broken, self._roll_back] * 2
        steps += [self._put_broken, self._restart, self._scale, self._reapply, self._adjust]
        for _ in range(_STEPS):
            self._maybe_fail()
            self._pick(*steps)()

    def _pick(self, *choices):
        return self._random.choice(choices)

    def _check(self, condition, invariant, *details):
        self.applied[invariant] += 1
        require(condition, invariant, *details)

    def _maybe_fail(self):
        if self._random.random() < 0.2:
            self._pick(self.world.fail_over, self.world.shell.crash)()

    def _file(self, behaviour=""):
        command = f"v{next(self._numbers)} {behaviour}".strip()
        count = self._pick(1, 2, 3, 4)
        return service(command=command, instances=count, cpus=0.1, update=self._update)

    def _apply(self, file):
        return self.world.apply(file, defaults=_FIRST_USER)

    def _accept(self, file):
        self.world.finish_update()
        self._previous, self._current = self._current, Release(file, file["instances"])

    def _expect_current(self, invariant):
        """Check that the agents come to run the release that the user expects."""
        self.world.finish_update()
        commands, wanted = self.world.commands(), self._current
        labels = self.world.status()["labels"]
        is_right = set(commands) == {wanted.file["command"]}
        is_right &= labels == wanted.file.get("labels", {})
        self._check(is_right, invariant, commands, labels, "instead of", wanted)
        self._check(len(commands) == wanted.count, "rollback-count", commands, "instead of", wanted)

    # --- Steps -----------------------------------------------------------------------------------

    def _deploy(self):
        self._apply(file := self._file())
        self._accept(file)
        running = self.world.commands()
        self._check(running == [file["command"]] * file["instances"], "takes-effect", running)

    def _request_scale(self):
        count = self._pick(*{1, 2, 3, 4, 5} - {self.world.status()["instances"]})
        self.world.post("web", "scale", instances=count)
        self._current.count, self._current.was_scaled = count, True

    def _scale(self):
        # Sometimes more often than the history has room for.
        for _ in range(self._pick(1, 1, 12)):
            self._request_scale()
        self.world.finish_update()

    def _restart(self):
        self.world.post("web", "restart")
        self._maybe_fail()
        self.world.finish_update()

    def _deploy_broken(self):
        """Apply versions that crash, and roll back automatically or by hand."""
        for _ in range(self._pick(1, 1, 2, 12)):
            self._apply(self._file(_CRASHES))
            if self._random.random() < 0.2:
                self._request_scale()
        if self._pick(True, False):
            self.world.post("web", "restart")
        self._maybe_fail()
        self.world.run_for(self._pick(0, 2, 30))
        if self._pick(True, False):
            self._request_rollback()
        self._previous = None
        self._expect_current("rollback-version")

    def _put_broken(self):
        """Send broken versions to /v2, perhaps twice each, and delete the deployment."""
        world = self.world
        world.until(lambda: True)
        for _ in range(self._pick(1, 2)):
            body = {"cmd": self._file(_CRASHES)["command"], "instances": self._pick(1, 4)}
            deployment = world.put(body, force=True)
            if self._pick(True, False):
                world.put(body, force=True)
                listed = world.deployments()
                self._check(listed == [deployment], "same-request", listed, "after", deployment)
        world.ok("DELETE", f"/deployments/{deployment}")
        # Otherwise an automatic rollback could hide that a broken version was restored.
        restored = world.app()["cmd"]
        self._check(restored == self._current.file["command"], "rollback-version", restored)
        self._previous = None
        self._expect_current("rollback-version")

    def _request_rollback(self):
        # A refusal is right if nothing is left to undo, and fails the next check otherwise.
        with contextlib.suppress(Conflict):
            self.world.post("web", "rollback")

    def _roll_back(self):
        if (previous := self._previous) is not None:
            if self._current.was_scaled:
                previous.count = self._current.count
            self._current, self._previous = previous, None
            self._request_rollback()
            self._maybe_fail()
            if self._pick(True, False):
                self._expect_current("rollback-version")
        self._request_rollback()
        self._expect_current("rollback-version" if previous else "same-request")

    def _reapply(self):
        """Apply the deployed file as someone else."""
        world, before = self.world, self.world.alive()
        world.principal = self._pick(self._owner, "bob")
        file = self._current.file | {"instances": self._current.count}
        change = world.apply(file, defaults={"role": self._pick("shop", "*"), "user": "bob"})
        world.principal = self._owner
        world.finish_update()
        self._check(not change["changed"] and world.alive() == before, "same-file", change)

    def _adjust(self):
        """Change a field that restarts nothing. A task has the new value, or the reply warns."""
        number, world = next(self._numbers), self.world
        field, value = self._pick(("priority", number), ("labels", {"n": str(number)}))
        file = self._current.file | {"instances": self._current.count, field: value}
        is_named = any(field in each for each in self._apply(file)["warnings"])
        self._accept(file)

        def has_it(process):
            key = "n" if field == "labels" else "priority"
            labels = process.info.labels.labels
            return any(e.key.split(".")[-1] == key and e.value == str(number) for e in labels)

        self._check(is_named or all(map(has_it, world.alive())), "takes-effect", field)
        if self._pick(True, False):
            self._restart()
            self._check(all(map(has_it, world.alive())), "takes-effect", field, "after a restart")


def run(seed):
    """Run a history, and return how often each check applied."""
    history = History(seed)
    try:
        history.run()
    except Exception as error:
        error.add_note(f"For the timeline, run: python -m tests.kit.job_world.releases {seed}")
        raise
    return history.applied


if __name__ == "__main__":
    shown = History(int(sys.argv[1]))
    try:
        shown.run()
    finally:
        sys.stdout.write("\n".join([*shown.world.timeline, ""]))
