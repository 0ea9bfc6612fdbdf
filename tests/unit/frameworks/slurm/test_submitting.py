"""From the options of sbatch and srun to submissions and steps."""

import re

import pytest

from frameworks.jobs.core.spec.job import parse_job
from frameworks.slurm.core import batch, environment, file_names, ranges, script, signals, values
from frameworks.slurm.core.allocation import SAMPLE, allocate, allocate_from_sample
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.core.nodes import Node, Size
from frameworks.slurm.core.steps import Step, ineffective, visible_gpus
from mesos_py.model.stopping import SIGNALS


def node(host, size, **attributes):
    return Node(host, attributes, "up", Size(*size), Size(0, 0, 0), Size(*size))


CLUSTER = [
    node("n1", (4, 8000, 0), partition="cpu", ssd="true"),
    node("n2", (4, 8000, 0), partition="cpu"),
    node("g1", (16, 16000, 4), partition="gpu", model="a100"),
]


def options_of(line):
    return {"job-name": "x"} | script.PARSER.parse(line.split())[0]


def job_of(line, cluster=CLUSTER):
    options = options_of(line)
    allocation = allocate(options, cluster)
    batch.settings(options, allocation)
    batch.dependencies(options)
    job = batch.job_fields(options, allocation)
    parse_job(job | {"type": "batch", "command": "true"})
    return job


def variables_of(line, index=0, hosts=("n1",)):
    settings = batch.settings(options_of(line), allocate(options_of(line), CLUSTER))
    task = {"MESOS_PY_SUBMISSION": "10", "MESOS_PY_INSTANCE": str(index), "USER": "ann"}
    return environment.of_job(settings, task, list(hosts))


@pytest.mark.parametrize(
    ("line", "listings"),
    [
        *((line, [SAMPLE]) for line in ("", "-c8 --mem=1G", "-p gpu --gres=gpu:2", "-N4", "-n40")),
        *((line, [SAMPLE, 0]) for line in ("-N20 -p cpu", "-n400", "-N100")),
        *((line, [0]) for line in ("-w n1x39", "-x n1x39", "-C ssd", "--gres=gpu:a100:1")),
        *((line, [0]) for line in ("--exclusive", "--mem=0")),
    ],
)
def test_allocation_from_a_sample_equals_that_from_the_whole_cluster(line, listings):
    options, asked = options_of(line), []

    def list_nodes(sample):
        asked.append(sample)
        return [e._replace(host=f"{e.host}x{n}") for e in CLUSTER for n in range(sample or 40)]

    allocation = allocate_from_sample(options, list_nodes)
    assert asked == listings
    assert batch.job_fields(options, allocation) == job_of(line, list_nodes(0))


def test_directives_count_until_the_first_command():
    text = b"""#!/bin/sh
#SBATCH -n1 --job-name="a # b" # don't

  # comment
##SBATCH --bogus
#SBATCH\t--time 5 -o 'x y'
true
#SBATCH --bogus
"""
    assert script.directives(text) == {
        "ntasks": "1",
        "job-name": "a # b",
        "time": "5",
        "output": "x y",
    }


def test_command_line_overrides_variables_which_override_directives():
    text = b"#!/bin/sh\n#SBATCH -t 1 -p a -J s --mem=1G\n"
    variables = {"SBATCH_TIMELIMIT": "2", "SBATCH_PARTITION": "b"}
    found = script.combine(text, variables, {"time": "3", "mem-per-cpu": "5"})
    assert found == {"time": "3", "partition": "b", "job-name": "s", "mem-per-cpu": "5"}


def test_options_after_the_script_are_its_arguments():
    found = script.PARSER.parse(["-Wc2", "--job", "a", "run.sh", "-n", "3"])
    assert found == ({"wait": "", "cpus-per-task": "2", "job-name": "a"}, ["run.sh", "-n", "3"])


@pytest.mark.parametrize("line", ["--begin=now", "hetjob", "-J 'a", "--time"])
def test_bad_directive_is_refused_with_its_line_number(line):
    with pytest.raises(SlurmError, match="line 2"):
        script.directives(f"#!/bin/sh\n#SBATCH {line}\n".encode())


@pytest.mark.parametrize(
    ("text", "cause"),
    [(b"", "empty"), (b"true", "#!"), (b"#!/bin/sh\r\n", "DOS"), (b"\xef\xbb\xbf#!", "mark")],
)
def test_unusable_script_is_refused_with_the_cause(text, cause):
    with pytest.raises(SlurmError, match=cause):
        script.check(text)


def test_each_form_of_time_limit_has_its_units():
    forms = ["2", "2:3", "1:2:3", "1-2", "1-2:3", "1-2:3:4", "0", "UNLIMITED"]
    assert list(map(values.time_limit, forms)) == [120, 123, 3723, 93600, 93780, 93784, 0, 0]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("", {"cpus": 1, "mem": "1000MB", "rerun": True}),
        ("-p cpu -n2 -c2", {"cpus": 4, "mem": "8000MB", "require": {"partition": "cpu"}}),
        ("-c3 --mem-per-cpu=1gb", {"mem": "3072MB"}),
        ("--mem=102401K", {"mem": "101MB"}),
        ("--mem=0 -p gpu", {"cpus": 1, "mem": "16000MB"}),
        ("--gres=gpu:a100:2 --cpus-per-gpu=3", {"cpus": 6, "require": {"model": "a100"}}),
        ("--gpus=2 --ntasks-per-gpu=2 --mem-per-gpu=1G", {"cpus": 4, "gpus": 2, "mem": "2048MB"}),
        ("-n3 --gpus-per-task=1", {"gpus": 3}),
        ("--exclusive", {"cpus": 4, "mem": "8000MB", "require": {"hostname": "n1|n2"}}),
        ("--exclusive -c5", {"cpus": 16, "gpus": 4}),
        ("-p cpu -n7", {"instances": 2, "cpus": 4}),
        ("-w n[1-2]", {"instances": 2}),
        ("-C ssd|a100 -x n2", {"require": {"hostname": "g1|n1"}, "avoid": {"hostname": "n2"}}),
        ("-a 1-9:2,3,20%2", {"instances": 6, "parallel": 2}),
        ("--requeue --no-requeue -A lab", {"rerun": False, "role": "lab"}),
        ("-t5 --signal=USR2@90", {"timeout": "300s", "timeout_notice": "12@90s"}),
        ("-t1 --signal=USR2@90", {"timeout_notice": "12@30.0s"}),
    ],
)
def test_options_become_job_fields(line, expected):
    job = job_of(line)
    assert {key: job[key] for key in expected} == expected


@pytest.mark.parametrize(
    ("line", "named"),
    [
        ("--reservation=x", "--reservation"),
        ("--exclusive=user", "user"),
        ("--gpu=1", "ambiguous"),
        ("-c17", "17 CPUs"),
        ("-N4", "4 node"),
        ("-n0", "--ntasks"),
        ("--mem=1.5G", "1.5G"),
        ("--mem=1 --mem-per-cpu=1", "mutually exclusive"),
        ("-t 1h", "1h"),
        ("-p nope", "nope"),
        ("-w n3", "n3"),
        ("-C h100", "h100"),
        ("--gres=fpga:1", "fpga"),
        ("-a 5-1", "5-1"),
        ("-a 0-100000", "MaxArraySize"),
        ("-a 1-2 -N2", "--array"),
        ("-d singleton", "singleton"),
        ("-d afterok:", "missing"),
        ("--signal=R:USR1", "R:USR1"),
        ("--open-mode=x", "--open-mode"),
    ],
)
def test_impossible_request_is_refused_by_name(line, named):
    with pytest.raises(SlurmError, match=re.escape(named)):
        job_of(line)


@pytest.mark.parametrize(
    ("size", "mem"), [((64, 1024, 0), "512MB"), ((8, 300, 0), "300MB"), ((1, 99000, 0), "4096MB")]
)
def test_default_memory_is_bounded(size, mem):
    assert job_of("", [node("a", size)])["mem"] == mem


def test_job_may_wait_for_the_first_agent():
    assert job_of("-c2", [])["mem"] == "2048MB"


def test_array_element_has_its_own_number_and_file():
    found = variables_of("-a 3-9:3", index=1)
    assert file_names.expand("%j_%A_%3a.%x.%u.%N.%t.%%j%z", found) == "11_10_006.x.ann.n1.0.%j%z"
    assert [found[f"SLURM_ARRAY_TASK_{k}"] for k in ("MIN", "MAX", "COUNT")] == ["3", "9", "3"]
    assert found.keys().isdisjoint({"SLURM_NTASKS", "SLURM_CPUS_PER_TASK", "SLURM_MEM_PER_NODE"})


def test_output_named_none_is_discarded():
    assert file_names.path_of("none", {}, "/home") == "/dev/null"


def test_nothing_is_inherited_from_a_submitting_job():
    own = variables_of("-a 1 -n2 -c2 --mem=1G --gpus=1 --ntasks-per-node=2")
    own |= {"MESOS_PY_JOB_TOKEN": "t", "MESOS_SANDBOX": "/s", "TMPDIR": "/t", "SLURM_OWN": "1"}
    assert environment.inheritable(own) == {"SLURM_OWN": "1"}


@pytest.mark.parametrize(
    ("export", "expected"),
    [("NONE", {}), ("A,X,C='1,2'", {"A": "a", "C": "1,2"}), ("ALL,B=", {"A": "a", "B": ""})],
)
def test_export_selects_variables(export, expected):
    assert environment.select(export, {"A": "a", "B": "b"}) == expected


def test_carriers_are_signals_of_the_cluster_and_keep_their_numbers():
    assert {*signals.ROUTES, signals.PREEMPTION} <= set(SIGNALS.values()) - {9, 15, 19}
    targets = (signals.STEPS, signals.SHELL, signals.EVERYTHING)
    assert [signals.carrier(each, "sigterm") for each in targets] == [36, 45, 58]


def test_host_list_keeps_padding_and_order():
    assert ranges.parse_hosts("z,a[09-10,3]x[1]") == ["z", "a09x1", "a10x1", "a3x1"]


def test_concurrent_steps_get_different_gpus():
    step = Step({"ntasks": "1"}, variables_of("-n2 --gpus-per-task=1"))
    first = step.place(set())
    assert first
    second = step.place(set(first.slots))
    assert second
    assert visible_gpus("a,b", second.tasks[0].gpus) == {"CUDA_VISIBLE_DEVICES": "b"}
    assert step.place({*first.slots, *second.slots}) is None


@pytest.mark.parametrize("line", ["-n3", "-c2", "-N2", "--gpus=1", "-w n2", "--mem-per-cpu=51"])
def test_step_beyond_its_job_is_refused(line):
    with pytest.raises(SlurmError, match="Unable to create step for job 10"):
        Step(options_of(line), variables_of("-n2") | {"mem": "100"})


def test_host_and_port_come_only_from_the_submitter():
    assert environment.merge({"HOST": "n1", "PORT": "1"}, {"PORT": "2"}) == {"PORT": "2"}


@pytest.mark.parametrize(
    ("line", "count"), [("--mem=400", 2), ("--mem-per-cpu=1000", 1), ("--mem=0", 4), ("", 4)]
)
def test_steps_start_only_while_the_job_has_memory_for_them(line, count):
    step = Step(options_of(f"-n1 {line}"), variables_of("-n4") | {"mem": "1000"})
    taken: set[str] = set()
    for _ in range(count):
        placement = step.place(taken)
        assert placement
        taken.update(placement.slots)
    assert step.place(taken) is None


def test_cpu_binding_is_reported_or_refused():
    assert ineffective({"cpu-bind": "q,none"}) == []
    assert ineffective({"cpu-bind": "cores", "qos": "a"}) == ["--qos=a", "--cpu-bind=cores"]
    with pytest.raises(SlurmError, match="map_cpu:0"):
        ineffective({"cpu-bind": "map_cpu:0"})


def test_variable_of_an_unsupported_option_is_refused_by_name():
    assert script.combine(b"", {"SBATCH_OPTIONS": "x"}, {}) == {}
    with pytest.raises(SlurmError, match="SBATCH_RESERVATION=course"):
        script.combine(b"", {"SBATCH_RESERVATION": "course"}, {})
