"""Round trips and invariants of the Slurm core, on seeded random input."""

import contextlib
import random
import shlex

import pytest

from frameworks.jobs.client import Listing, Record, Submission
from frameworks.slurm.core import batch, environment, job_ids, jobs, queue, ranges, script, values
from frameworks.slurm.core.allocation import allocate
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.core.nodes import Node, Size
from frameworks.slurm.core.steps import Step
from tests.kit.seeds import seeds

SIZES = [Size(4, 4000, 0), Size(7.5, 3000, 2), Size(16, 64000, 4), Size(16, 64000, 4)]
CLUSTER = [Node(f"n{n}", {"a": "1"}, "up", s, Size(0, 0, 0), s) for n, s in enumerate(SIZES)]


@pytest.fixture(params=seeds(15))
def rng(request):
    return random.Random(request.param)


def test_values_survive_their_notation(rng):
    for _ in range(100):
        number = rng.randrange(1, 10**4) * rng.choice((1, 1024))
        assert values.time_limit(values.duration_text(number, short=rng.random() < 0.5)) == number
        assert values.megabytes("mem", values.size_text(number)) == number
        name = "".join(rng.choices("a #'\"=-é", k=rng.randrange(8)))
        line = f"#SBATCH -J {shlex.quote(name)} # it's a comment"
        assert script.directives(line.encode()) == {"job-name": name}
        data = b"BASH_FUNC_f%%=" + rng.randbytes(20).replace(b"\0", b"") + b"\0"
        assert environment.pack(environment.unpack(data)) == data


def test_printed_ids_name_each_element_once_and_in_its_state(rng):
    ids = sorted(rng.sample(range(60), rng.randint(1, 40)))
    array = Submission(7, "x", "x", "*", "ann", "running", len(ids), {}, 0)
    array.details = {"array": ranges.ids_text(ids) + rng.choice(("", "%3"))}
    array.records = [
        Record(n, rng.choice(("pending", "running", "failed"))) for n in range(len(ids))
    ]
    listing, seen = Listing([array], "", 0), []
    for line in queue.lines(jobs.of_listing(listing), {"format": "%i %T", "noheader": ""}):
        text, state = line.lower().split()
        seen += [(number - 7, state) for number in jobs.numbers(job_ids.parse(text), listing)]
    assert sorted(seen) == [(record.index, record.state) for record in array.records]


def test_accepted_job_fits_the_cluster_and_holds_its_default_step(rng):
    names = ["nodes", "ntasks", "cpus-per-task", "ntasks-per-node", "gpus", "gpus-per-task"]
    names += ["ntasks-per-gpu", "cpus-per-gpu", "gpus-per-node", "mem-per-cpu", "exclusive"]
    for _ in range(200):
        options = {name: str(rng.randint(1, 4)) for name in ("job-name", *rng.sample(names, 3))}
        try:
            found = allocate(options, CLUSTER)
        except SlurmError:
            continue
        hosts = [node.host for node in found.choice.nodes if node.room.holds(found.size)]
        assert len(hosts) >= found.nodes, options
        task = {"MESOS_PY_SUBMISSION": "1", "MESOS_PY_INSTANCE": "0"}
        job = environment.of_job(batch.settings(options, found), task, hosts[: found.nodes])
        placement = Step({}, job).place(set())
        assert placement, options
        assert len(placement.tasks) == found.tasks, options


@pytest.mark.long
def test_malformed_values_raise_only_slurm_errors(rng):
    names = ["nodes", "mem", "time", "array", "gres", "gpus", "signal", "dependency", "constraint"]
    listing = Listing([Submission(1, "x", "x", "*", "ann", "pending", 1, {}, 0)], "", 0)
    listing.submissions[0].records.append(Record(0, "pending"))
    for _ in range(1000):
        text = "".join(rng.choices([*"0112-:,%[]()|&@._=' iG²", "gpu"], k=rng.randrange(6)))
        options = {
            "job-name": "x",
            rng.choice([*names, "nodelist", "export", "gpu-bind", "distribution"]): text,
        }
        with contextlib.suppress(SlurmError):
            batch.job_fields(options, allocate(options, CLUSTER))
            batch.settings(options, allocate(options, CLUSTER))
            batch.dependencies(options)
            job_ids.parse(text)
        with contextlib.suppress(SlurmError):
            queue.lines(jobs.of_listing(listing), {rng.choice(("format", "Format", "sort")): text})
