"""From the options of sbatch and srun to submissions and steps."""

import re

import pytest

from frameworks.jobs.client import Reservation, TimeLimits
from frameworks.jobs.core.spec.job import parse_job
from frameworks.slurm.core import (
    batch,
    defaults,
    environment,
    file_names,
    job_options,
    policies,
    preview,
    ranges,
    script,
    signals,
    step_options,
    values,
)
from frameworks.slurm.core.allocation import SAMPLE, allocate, allocate_from_sample
from frameworks.slurm.core.dates import date_text, parse_begin, parse_date
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.core.nodes import Node, Size
from frameworks.slurm.core.steps import Step
from mesos_py.model.stopping import SIGNALS


def node(host, size, **attributes):
    return Node(host, attributes, "up", Size(*size), Size(0, 0, 0), Size(*size))


CLUSTER = [
    node("n1", (4, 8000, 0), partition="cpu", ssd="true"),
    node("n2", (4, 8000, 0), partition="cpu"),
    node("g1", (16, 16000, 4), partition="gpu", model="a100"),
]


def options_of(line):
    return {"job-name": "x"} | job_options.SBATCH.parse(line.split())[0]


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
    found = job_options.SBATCH.parse(["-Wc2", "--job", "a", "run.sh", "-n", "3"])
    assert found == ({"wait": "", "cpus-per-task": "2", "job-name": "a"}, ["run.sh", "-n", "3"])


@pytest.mark.parametrize("line", ["--deadline=now", "hetjob", "-J 'a", "--time"])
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
        ("-t5 --signal=USR2@90", {"timeout": "300s", "timeout_notice": "28@90s"}),
        ("-t1 --signal=USR2@90", {"timeout_notice": "28@30.0s"}),
        ("-t1", {"timeout_notice": "28@0.5s"}),
        ("-N2 -w n2", {"instances": 2, "require": {"hostname": "g1|n2"}}),
        ("-N1-2", {"instances": 2}),
        ("-N2-3 --use-min-nodes", {"instances": 2}),
        ("-n8 --overcommit --exclusive=user", {"cpus": 1}),
        ("--mincpus=3", {"cpus": 3}),
        ("-a 1-5 -d singleton", {"parallel": 1}),
        ("-a 1-5%1 -N2", {"instances": 2}),
    ],
)
def test_options_become_job_fields(line, expected):
    job = job_of(line)
    assert {key: job[key] for key in expected} == expected


@pytest.mark.parametrize(
    ("line", "named"),
    [
        ("--container=x", "--container"),
        ("-m arbitrary", "arbitrary"),
        ("--gpu-bind=map_gpu:x", "map_gpu:x"),
        ("--propagate=FILES", "FILES"),
        ("-N3 -p cpu -w n1", "besides --nodelist"),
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
        ("-a 0-1000 -N2", "at most 1000"),
        ("-d aftercorr:1", "aftercorr"),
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
    node = {"CUDA_VISIBLE_DEVICES": "a,b", "MESOS_PY_DEVICES_GPUS": "4,6"}
    assert environment.for_step({}, node, *second.tasks[0][2:]) == {
        "CUDA_VISIBLE_DEVICES": "b",
        "SLURM_STEP_GPUS": "6",
        "SLURM_GPUS_ON_NODE": "1",
    }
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


def test_step_gets_one_warning_for_all_options_that_it_ignores():
    line = "--mem-bind=q,none --cpu_bind=map_cpu:0 -p gpu --comment=a --mpi=none -W60 -t5 -i none"
    options, _ = job_options.SRUN.parse(line.split())
    assert list(job_options.ignored(options)) == ["cpu-bind"]
    assert job_options.warnings(list(job_options.ignored(options, is_step=True).values())) == [
        "--cpu-bind=map_cpu:0, --partition=gpu, --comment=a have no effect in mesos-py"
    ]


def test_variable_of_an_unsupported_option_is_refused_by_name():
    assert script.combine(b"", {"SBATCH_OPTIONS": "x"}, {}) == {}
    with pytest.raises(SlurmError, match="SBATCH_CONTAINER=course"):
        script.combine(b"", {"SBATCH_CONTAINER": "course"}, {})


def test_abbreviation_prefers_a_common_option():
    found, _ = job_options.SRUN.parse(["--job=a", "--tim=1", "--gre=gpu", "--jobi=2"])
    assert list(found) == ["job-name", "time", "gres", "jobid"]


def test_agent_is_in_each_partition_of_its_set():
    cluster = [*CLUSTER, node("both", (4, 8000, 0), partition="{cpu,long}")]
    for name, hosts in (("cpu", ["n1", "n2", "both"]), ("long", ["both"])):
        pattern = job_of(f"-p {name}", cluster)["require"]["partition"]
        assert [n.host for n in cluster if re.fullmatch(pattern, n.value("partition"))] == hosts


@pytest.mark.parametrize(
    ("job", "step", "gpus"),
    [
        ("-n2 --gres=gpu:2", "", [[0, 1], [0, 1]]),
        ("--gres=gpu:2", "--gres=gpu:0", [[]]),
        ("--gres=gpu:2 --exclusive", "", [[0, 1]]),
        ("-p gpu --exclusive", "", [None]),
        ("--gres=gpu:2 --ntasks-per-gpu=2", "", [[0], [0], [1], [1]]),
        ("-n2 --gres=gpu:4 --gpu-bind=per_task:2", "", [[0, 1], [2, 3]]),
        ("-n3 --gres=gpu:4", "--gpu-bind=map_gpu:3,1", [[3], [1], [3]]),
        ("-n2 --gres=gpu:4", "--gpu-bind=verbose,mask_gpu:0x3,0xc", [[0, 1], [2, 3]]),
        ("-n2 --gpus-per-task=1", "--gpu-bind=none", [[0, 1], [0, 1]]),
    ],
)
def test_tasks_see_the_gpus_that_slurm_shows_them(job, step, gpus):
    found = settings_of(job) | variables_of(job)
    assert [task.gpus for task in Step(options_of(step), found).place(set()).tasks] == gpus


def settings_of(line):
    return batch.settings(options_of(line), allocate(options_of(line), CLUSTER))


@pytest.mark.parametrize(
    ("line", "nodes"),
    [
        ("", "00001111"),
        ("-m cyclic:block", "01010101"),
        ("-m plane=2", "00110011"),
        ("-w b", "1111"),
    ],
)
def test_distribution_orders_the_ranks(line, nodes):
    step = Step(options_of(line), variables_of("-N2 -n8", hosts=("a.lab", "b.lab")))
    assert "".join(str(task.node) for task in step.place(set()).tasks) == nodes


def test_multi_prog_gives_each_rank_its_command():
    found = step_options.multi_prog("# note\n1-2 b %t 'o %o'\n\n* a", 3, ["x"])
    assert found == [["a", "x"], ["b", "1", "o 0", "x"], ["b", "2", "o 1", "x"]]


@pytest.mark.parametrize("text", ["0 a", "0-2 a", "0-1 a\n1 b", "x a", "*", "* 'a"])
def test_multi_prog_refuses_a_file_that_does_not_fit_the_ranks(text):
    with pytest.raises(SlurmError, match="multi-prog"):
        step_options.multi_prog(text, 2, [])


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("srun --container-image=$IMAGE train | tee log", "--container-image"),
        ("cd a && X=1 srun -l \\\n --mpi=cray bash -c 'a\nb'", "cray"),
        ("for n in 1 2; do srun -n3 a; done", "More processors"),
        ("a=$(srun --gpus=1 a)", "More GPUs"),
        *((line, "") for line in ("srun -n $N -c2 a", "srun -c2 $MORE a", "srun -w n9 --$X a")),
        *((line, "") for line in ("# srun --x11 a", "echo 'a; srun --x11 a'", "srun a --x11")),
        ("sbatch -n8 <<END\nsrun -n8 a\nEND", ""),
    ],
)
def test_sbatch_warns_only_of_steps_that_will_be_refused(line, reason):
    found = list(preview.refusals(f"#!/bin/sh\na \\\n b\n{line}\n", settings_of("-n2"), 100))
    assert [reason in each and "line 4" in each for each in found] == [True] * bool(reason)


@pytest.mark.parametrize(
    ("line", "limit_s"),
    [("", 600), ("-t90", 5400), ("-t90 --time-min=5", 3600), ("--time-min=20", 1200)],
)
def test_time_limit_follows_the_limits_of_the_role(line, limit_s):
    options = policies.with_time(options_of(line), TimeLimits(600, 3600))
    assert values.time_limit(options["time"]) == limit_s


def test_reservation_sets_the_role_hosts_and_start_of_a_job():
    known = [Reservation("course", "lab", False, 500, 900, ["n2"])]
    options, start_s = policies.in_reservation(options_of("--reservation=course"), known, 0)
    job = batch.job_fields(options, allocate(options, CLUSTER))
    assert (job["role"], job["require"], start_s) == ("lab", {"hostname": "n2"}, 500)
    for line in ("--reservation=other", "--reservation=course -A lab2"):
        with pytest.raises(SlurmError, match="--reservation"):
            policies.in_reservation(options_of(line), known, 0)


@pytest.mark.parametrize(
    ("text", "start"),
    [("teatime", "10T16"), ("9:00", "11T09"), ("2:00PM", "10T14"), ("now+1hour", "10T14")],
)
def test_begin_means_the_next_such_time(text, start):
    now_s = parse_date("begin", "2030-01-10T13:00", 0)
    assert date_text(parse_begin("begin", text, now_s)) == f"2030-01-{start}:00:00"


def test_job_without_gpus_fits_into_the_open_part_of_gpu_agents():
    cluster = [node(name, (16, 16000, 2))._replace(kept_for_gpus=Size(8, 8000, 0)) for name in "ab"]
    sizes = [job_of(line, cluster) for line in ("-n12", "-n12 -G1", "--mem=0", "--exclusive")]
    assert [(each["cpus"], each["mem"]) for each in sizes] == [
        (6, "6000MB"),
        (12, "12000MB"),
        (1, "8000MB"),
        (16, "16000MB"),
    ]
    with pytest.raises(SlurmError, match="half of a GPU node"):
        job_of("-c12", cluster)


def test_size_variables_apply_only_to_a_new_job_of_srun():
    own = {"SLURM_NTASKS": "2", "SRUN_CPUS_PER_TASK": "3"}
    assert defaults.of_srun(own, is_step=False) == {"ntasks": "2", "cpus-per-task": "3"}
    assert defaults.of_srun(own, is_step=True) == {"cpus-per-task": "3"}


def test_export_none_keeps_the_path_of_the_identity_but_no_token():
    own = {"MESOS_PY_IDENTITY": "/home/ann/identity", "MESOS_PY_TOKEN": "t"}
    assert list(environment.select("NONE", own)) == ["MESOS_PY_IDENTITY"]


@pytest.mark.parametrize(
    ("body", "warnings"),
    [
        ("#SBATCH -n1\n# SBATCH -n2\n##SBATCH -n3\ntrue", []),
        ("sbatch <<'END'\n#!/bin/sh\n#SBATCH -n1\nEND", []),
        ("cat <<A\nA\necho $((1<<B))\n#SBATCH -n1", ["line 5 is ignored; move it above"]),
        ("set -e\n#SBATCH -n1\n#SBATCH -c2", ["line 3 and 1 more is ignored; .* on line 2"]),
        (" #SBATCH -n1\n#sbatch -c2", ["line 2 and 1 more is ignored; start the line"]),
    ],
)
def test_directive_without_effect_gets_a_warning(body, warnings):
    found = script.ignored_directives(f"#!/bin/sh\n{body}\n".encode())
    assert all(re.search(*pair) for pair in zip(warnings, found, strict=True))


def test_array_list_that_is_too_long_is_refused_by_name():
    ids = ",".join(map(str, range(20_000)))
    with pytest.raises(SlurmError, match=r"--array specification '.{200}\.\.\.': .* write ranges"):
        batch.check_lengths({"array": ids, "comment": "short"})


def test_overlapping_array_ranges_give_each_id_once():
    assert ranges.parse_ids("8,0-7:3,2-4,3") == [0, 2, 3, 4, 6, 8]


@pytest.mark.parametrize(("size", "count"), [("8", 1), ("64", 1), ("8G", 0), ("500", 0), ("0", 0)])
def test_small_memory_without_a_unit_gets_a_warning(size, count):
    warning = f"--mem={size} means {size} MB; for gigabytes, write --mem={size}G"
    assert values.memory_doubts({"mem": size}) == [warning] * count
    assert values.memory_doubts({"mem": size, "parsable": ""}) == []
