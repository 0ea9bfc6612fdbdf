"""Check rollbacks and repeated requests in random histories, and that the checks detect faults."""

from collections import Counter
from dataclasses import replace

import pytest

from frameworks.jobs.core.api import definitions, effects
from frameworks.jobs.core.control import rollbacks
from frameworks.jobs.marathon.api import changes as marathon
from frameworks.jobs.marathon.api.batch import Batch
from tests.kit.job_world.invariants import Violation
from tests.kit.job_world.releases import run

pytestmark = pytest.mark.long

CHECKS = {"rollback-version", "rollback-count", "same-request", "same-file", "takes-effect"}


@pytest.mark.parametrize(
    "seeds", [range(6), pytest.param(range(6, 300), marks=pytest.mark.extended)], ids=str
)
def test_invariants_hold_and_every_check_applies(seeds):
    assert sum(map(run, seeds), Counter()).keys() == CHECKS


def previous_revision(job):
    stable = (each for each in reversed(job.versions.values()) if each.stable)
    return next((each for each in stable if each.revision != job.current.revision), None)


def with_current_count(job, target):
    return replace(target, document=target.document | {"instances": job.spec.instances})


# The check that must fail, and a function to replace with a simpler one.
MUTATIONS = [
    ("rollback-version", rollbacks, "previous", previous_revision),
    ("rollback-version", marathon, "_undo_target", lambda job: job.versions[job.update.origin]),
    ("rollback-count", rollbacks, "restored", with_current_count),
    ("rollback-count", rollbacks, "needed", lambda job: {job.stable, rollbacks.previous(job)}),
    ("same-request", rollbacks, "is_rolled_back", lambda job: False),
    ("same-request", Batch, "_repeats", lambda *_: False),
    ("same-file", definitions, "_defaults", lambda body, old, _: body.get("defaults") or vars(old)),
    ("takes-effect", effects, "delays", lambda *_: []),
]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("check", "owner", "name", "simpler"), MUTATIONS, ids=[each[2] for each in MUTATIONS]
)
def test_check_detects_a_fault_in_the_scheduler(check, owner, name, simpler, monkeypatch):
    monkeypatch.setattr(owner, name, simpler)

    def is_detected(seed):
        try:
            run(seed)
        except Violation as violation:
            return str(violation).startswith(check)
        return False

    assert any(map(is_detected, range(300)))
