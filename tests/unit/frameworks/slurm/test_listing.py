"""The output of squeue, sacct and sinfo."""

import shlex

import pytest

from frameworks.jobs.client import Listing, Record, Submission, TimeLimits
from frameworks.slurm.commands import sacct, sinfo, squeue
from frameworks.slurm.core import accounting, dates, defaults, job_ids, jobs, partitions, queue
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.core.nodes import Node, Size


def submission(number, *records, name="x", **details):
    found = Submission(number, name, "j", "lab", "ann", "running", len(records), {"cpus": 2}, 1)
    found.details, found.records = details, list(records)
    return found


ALL = [
    submission(1, Record(0, "failed", "exit", 3, hosts=["a"], start_time=5, end_time=70), name="f"),
    submission(
        2,
        Record(0, "running", hosts=["b"], start_time=10),
        *(Record(n, "pending", "limit") for n in (1, 2, 3)),
        array="10000-10002,20000%1",
        partition="gpu",
    ),
]


def output(command, line, submissions=ALL):
    options, listing = command.PARSER.parse(shlex.split(line))[0], Listing(submissions, "", 100)
    ids = job_ids.parse(options["jobs"], steps=True) if "jobs" in options else None
    if command is sacct:
        return accounting.lines(listing, ids, options)
    return queue.lines(jobs.of_listing(listing, ids), options)


@pytest.mark.parametrize(
    ("command", "line", "expected"),
    [
        (squeue, "-ho %i|%t", ["1|F", "2_[10001-10002,20000%1]|PD", "2_10000|R"]),
        (squeue, "-hr -t pd -S -i -o %A", ["5", "4", "3"]),
        (squeue, "-j 2_10000 -o '%.4T %3B %M %%'", ["STAT EXE TIME %", "RUNN b   1:30 %"]),
        (squeue, "-h -p gpu -w b -u ann -A lab -O 'JobID:.3|,Name:'", ["  2|x"]),
        (squeue, "-h -u bob", []),
        (squeue, "-h -q long", []),
        (squeue, "-h -R course", []),
        (squeue, "-h -j1 -q normal -o %y|%v", ["0|(null)"]),
        (sacct, "-n -q long", []),
        (sacct, "-XnP -j1 -b -o user", ["1|FAILED|3:0|ann"]),
        (sacct, "-P -j1 -o jobid,exit,elapsed -n", ["1|3:0|00:01:05", "1.batch|3:0|00:01:05"]),
        (sacct, "-X --name f -o jobid%-3,state%4", ["Job Stat ", "--- ---- ", "1   FAI+ "]),
        (sacct, "-XnP --job 2 --format=JobIdRaw", ["2", "3", "4", "5"]),
        (sacct, "-np -j 2_20000 -j 1.batch -j 2.0 -o jobid", ["1.batch|", "2_20000|"]),
        (sacct, "-n -j 6,2_7,1_0", []),
    ],
)
def test_fields_and_filters_select_the_output(command, line, expected):
    assert output(command, line) == expected


def test_long_values_stay_separate_words():
    assert {len(e.split()) for e in output(squeue, "-O JobArrayID,StateCompact,Reason")} == {3}


def test_every_field_can_be_printed_and_sorted():
    names, letters = ",".join(f.name for f in queue.FIELDS), "".join(f.letter for f in queue.FIELDS)
    assert len(output(squeue, f"-O {names} -S {letters}")) == 4
    assert len(output(sacct, "-XP -o all")) == 6


@pytest.mark.parametrize(
    ("command", "line", "named"),
    [(squeue, "-t done", "done"), (sacct, "-o State%x", "State%x")],
)
def test_bad_width_or_state_is_refused_by_name(command, line, named):
    with pytest.raises(SlurmError, match=named):
        output(command, line)


@pytest.mark.parametrize(
    ("record", "code", "accounted"),
    [
        (Record(0, "running", "unreachable"), "R", "RUNNING"),
        (Record(0, "stopping", message="requeued"), "CG", "RUNNING"),
        (Record(0, "stopping", message="ended by ann", cancelling=True), "CG", "CANCELLED"),
        (Record(0, "stopping", message="cancelled a read", cancelling=False), "CG", "RUNNING"),
        (Record(0, "failed", "timeout"), "TO", "TIMEOUT"),
        (Record(0, "failed", "memory"), "OOM", "OUT_OF_MEMORY"),
        (Record(0, "failed", "exit", message="Out of memory: 1"), "F", "FAILED"),
        (Record(0, "failed", "lost"), "NF", "NODE_FAIL"),
        (Record(0, "failed", "preempted"), "PR", "PREEMPTED"),
        (Record(0, "failed", "error"), "F", "FAILED"),
    ],
)
def test_record_has_a_slurm_state(record, code, accounted):
    assert output(squeue, "-ho %t", [submission(1, record)]) == [code]
    assert output(sacct, "-XnPo state", [submission(1, record)]) == [accounted]


def test_odd_submission_of_another_client_takes_one_line():
    odd = submission(1, Record(0, "pending"), name="a\n7 CD", array="nonsense")
    assert output(squeue, "-ho '%i %j'", [odd]) == ["1 a 7 CD"]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("-o %P", ["PARTITION", "all*", "gpu"]),
        ("-hR", ["Not responding       down   b"]),
        ("-hR -n a", []),
        ("-hdo %N|%p", ["b|1"]),
        ("-hro %N", ["a"]),
        ("-hN -t maint,no_respond -o %N", ["b"]),
        ("-ho %C|%F", ["1/3/4/8|1/0/1/2"]),
        ("-hN -t mix -o %N|%R|%G", ["a|all|gpu:1", "a|gpu|gpu:1"]),
    ],
)
def test_sinfo_groups_nodes_by_the_printed_fields(line, expected):
    size = Size(4, 100, 1)
    nodes = [
        Node("a", {"partition": "gpu"}, "up", size, Size(1, 1, 0), size),
        Node("b", {}, "down", size, Size(0, 0, 0), size),
    ]
    assert partitions.lines(nodes, sinfo.PARSER.parse(line.split())[0], TimeLimits()) == expected


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("now-2days", "01-13T12"),
        ("today", "01-15T00"),
        ("01/02", "01-02T00"),
        ("09:00", "01-15T09"),
    ],
)
def test_dates_are_relative_to_the_local_time(text, expected):
    now_s = dates.parse_date("starttime", "2030-01-15T12:00", 0)
    assert dates.date_text(dates.parse_date("starttime", text, now_s)) == f"2030-{expected}:00:00"


def test_command_line_overrides_the_variables_of_a_query():
    variables = {"SQUEUE_STATES": "R", "SQUEUE_USERS": "ann", "SQUEUE_FORMAT2": "name"}
    given = {"user": "bob", "format": "%i"}
    assert defaults.apply("SQUEUE", variables, given) == given | {"state": "R"}


@pytest.mark.parametrize(("unit", "size"), [("G", "1.50G"), ("m", "1536M")])
def test_sacct_prints_memory_in_the_chosen_unit(unit, size):
    job = submission(1, Record(0, "pending"))
    job.resources = {"mem": 1536}
    assert output(sacct, f"-nP -o ReqMem --units={unit}", [job]) == [size]


def test_squeue_start_gives_no_estimate():
    header, row = output(squeue, "--start", [submission(1, Record(0, "pending"))])
    assert dict(zip(header.split(), row.split(), strict=True))["START_TIME"] == "N/A"


@pytest.mark.parametrize(
    ("command", "line", "row", "unknown"),
    [
        (squeue, "-ho %i|%X|%X -S J", "1||", ["%X", "%J"]),
        (squeue, "-hO Odd:2|,JobID:", "  |1", ["Odd"]),
        (sacct, "-XnPo Energy,AdminComment,JobID", "||1", ["Energy"]),
    ],
)
def test_unknown_field_is_empty_and_named_once(command, line, row, unknown):
    table = output(command, f"-j 1 {line}")
    assert (table, table.unknown) == ([row], unknown)


@pytest.mark.parametrize(("command", "line"), [(squeue, "-o %all"), (sacct, "-XlP")])
def test_long_listing_has_only_known_fields(command, line):
    header, row = table = output(command, f"-j 1 {line}")
    assert dict(zip(header.upper().split("|"), row.split("|"), strict=True))["STATE"] == "FAILED"
    assert table.unknown == []


@pytest.mark.parametrize(
    ("option", "size"), [("", "205292K"), ("--units=M", "200.48M"), ("--noconvert", "210219008")]
)
def test_sacct_prints_usage_in_the_formats_of_slurm(option, size):
    used = {"peak_memory": 210219008, "cpu_time": 61.73, "system_cpu_time": 0.346}
    job = submission(1, Record(0, "succeeded", start_time=5, end_time=70, **used))
    assert output(sacct, f"-nP {option} -o MaxRSS,TotalCPU,UserCPU,TRESUsageInTot", [job]) == [
        "|01:01.730|01:01.384|",
        f"{size}|01:01.730|01:01.384|cpu=00:01:01,mem={size}",
    ]


def test_sacct_leaves_unknown_usage_empty_except_total_cpu():
    assert output(sacct, "-nP -j 1 -o MaxRSS,TotalCPU,AveCPU,TRESUsageInTot") == ["|00:00:00||"] * 2


def test_truncated_job_has_the_elapsed_time_within_the_period():
    job = submission(1, Record(0, "running", start_time=5))
    accounting.truncate(Listing([job], "", 100), 20, 50)
    assert output(sacct, "-XnPo ElapsedRaw", [job]) == ["30"]


def test_node_shows_its_gpu_model_and_allocated_resources():
    size = Size(4, 2000, 2)
    node = Node("a", {"gpu": "true", "model": "a100"}, "up", size, Size(1, 1024, 1), size)
    expected = {"Gres=gpu:a100:2", "AllocTRES=cpu=1,mem=1G,gres/gpu=1"}
    assert expected <= set(partitions.describe_node(node))


def test_job_details_list_the_gpus_of_each_node():
    gang = submission(1, Record(0, "running", hosts=["a", "b"]))
    gang.resources = {"mem": 64, "gpus": 2}
    lines = queue.describe(jobs.of_listing(Listing([gang], "", 0))[0], 0, details=True)
    assert {"JOB_GRES=gpu:4", "  Nodes=b Mem=64 GRES=gpu:2"} <= set(lines)


def test_sinfo_gives_reasons_for_withheld_gpus_and_machines_in_maintenance():
    size = Size(4, 100, 4)
    well = Node("a", {}, "up", size, Size(0, 0, 0), size)
    nodes = [well, well._replace(host="b", withheld_gpus=("Xid 48",))]
    options = sinfo.PARSER.parse(["-hRo", "%N|%G|%E"])[0]
    found = partitions.lines(partitions.with_maintenance(nodes, ["c"]), options, TimeLimits())
    assert found == ["b|gpu:3|1 GPU(s) withheld: Xid 48", "c|(null)|Maintenance"]


def test_listings_replace_control_characters_in_values_but_not_in_the_format():
    odd = [submission(1, Record(0, "pending"), name="a\x1b[2J\u202e")]
    assert output(squeue, "-ho '%i\t%j'", odd) == ["1\ta?[2J?"]
    assert output(sacct, "-XnPo jobname", odd) == ["a?[2J?"]
