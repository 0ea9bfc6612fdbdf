"""Reading of sacct output, SWF logs and CSV files with foreign columns."""

import math

import pytest

from master.simulator.replay.formats import read_trace
from master.simulator.replay.scenario import default_agents
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources


@pytest.fixture
def read(tmp_path):
    def read(content, *columns):
        path = tmp_path / "trace"
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        return read_trace(path, None, columns)

    return read


def times(trace):
    return [(job.submit_s, job.wait_s, job.duration_s) for job in trace.jobs]


def skipped(trace):
    return {note[8:]: count for note, count in trace.notes.items() if note.startswith("skipped ")}


SACCT = """\
JobID|JobName|Account|User|Submit|Start|Elapsed|Timelimit|State|NCPUS
1|"a|b|geo|ann|2025-05-01T10:00:00|2025-05-01T10:00:30|1-00:00:01|2-00:00:00|COMPLETED|4
1.batch|batch|geo||2025-05-01T10:00:30|2025-05-01T10:00:30|1-00:00:01||COMPLETED|4
2_1|sweep|bio|bo|2025-05-01T10:01:00|2025-05-01T10:01:00|02:05|Partition_Limit|RUNNING|1
2_[2-9]|sweep|bio|bo|2025-05-01T10:01:00|Unknown|00:00:00|UNLIMITED|PENDING|1
3|x|bio|bo|2025-05-01T10:02:00|None|00:00:00|10:00|CANCELLED by 7|1
4|x|bio|bo|2025-05-01T10:02:00|2025-05-01T10:09:00|00:00:00|10:00|CANCELLED by 7|1
5|cut
"""


@pytest.mark.parametrize("line_end", ["\n", "|\n"])
def test_sacct_reads_started_jobs_and_counts_other_rows_by_reason(read, line_end):
    trace = read(SACCT.replace("\n", line_end))
    assert times(trace) == [(0, 30, 86_401), (60, 0, 125)]
    assert [(job.role, job.limit_s) for job in trace.jobs] == [("geo", 172_800), ("bio", math.inf)]
    assert skipped(trace) == {
        "job steps": 1,
        "jobs that never started": 3,
        "lines whose number of fields differs from the header's": 1,
    }


def test_column_option_selects_the_role_of_sacct_jobs(read):
    assert [job.role for job in read(SACCT, "role=User").jobs] == ["ann", "bo"]


@pytest.mark.parametrize(
    ("names", "values", "count", "each"),
    [
        ("NNodes|NCPUS|ReqMem", "2|8|500Mc", 2, "cpus:4;mem:2000"),
        ("NNodes|NCPUS|ReqMem", "2|8|1.50Gn", 2, "cpus:4;mem:1536"),
        ("NNodes|NCPUS|ReqMem", "2|8|1T", 2, "cpus:4;mem:524288"),
        ("NNodes|NCPUS|ReqMem", "1K|2K|0?", 1024, "cpus:2"),
        ("NNodes|AllocCPUS", "3|8", 3, "cpus:2.666"),
        ("NCPUS|AllocGRES", "1|gpu:k80:2", 1, "cpus:1;gpus:2"),
        ("ReqMem|AllocTRES", "1Gc|cpu=4,mem=4096K,node=2", 2, "cpus:2;mem:2"),
        ("AllocTRES", "cpu=2,gres/gpu:a100=4,gres/gpu=4,gres/gpumem=9G", 1, "cpus:2;gpus:4"),
        ("ReqTRES", "cpu=2,gres/gpu:a=1,gres/gpu:b=2,node=2", 2, "cpus:1;gpus:2"),
    ],
)
def test_sacct_resources_are_divided_among_nodes(read, names, values, count, each):
    (job,) = read(f"JobID|Submit|ElapsedRaw|TimelimitRaw|{names}\n1|0|9|2|{values}\n").jobs
    assert (job.count, job.gang, job.limit_s) == (count, count > 1, 120)
    assert job.each == Resources.parse(each)


def swf(number, submit, run, status=1, extra=""):
    return f"{number} {submit} 0 {run} 4 -1 -1 4 -1 -1 {status} 1 1 -1 1 -1 -1 -1{extra}\n"


@pytest.mark.parametrize("summary", ["", swf(1, 0, 30)])
def test_swf_partial_runs_count_as_one_job(read, summary):
    trace = read(summary + swf(1, 0, 10, 2) + swf(2, 5, 7) + swf(1, -1, 20, 3) + swf(3, -1, 1))
    assert times(trace) == [(0, 0, 30), (5, 0, 7)]
    assert skipped(trace)["jobs without a submit time"] == 1


def test_swf_title_comments_and_extra_fields_are_ignored(read):
    assert times(read("Our log\n# note\n" + swf(1, 0, 9, extra=" {1,2,3} long"))) == [(0, 0, 9)]


@pytest.mark.parametrize(
    ("header", "cpus"),
    [("; MaxNodes: 5\n; MaxProcs: 20", 20), (";MaxNodes: 5", 5), ("; MaxProcs: 2", None)],
)
def test_swf_header_gives_the_cluster_size_if_all_jobs_fit(read, header, cpus):
    assert read(f"{header}\n{swf(1, 0, 9)}").cpus == cpus


@pytest.mark.parametrize(
    ("content", "columns", "count", "each"),
    [
        ("submit,start,end,cpus\n1,3,10,2", "", 1, "cpus:2"),
        ("Jobs, May\n\n# x\nsubmit,start,end,cpus\n# it's \"odd\n1,3,10,2", "", 1, "cpus:2"),
        ("a | b | c | d\n--+--\n1|3|10|2\n(1 row)", "submit=1 start=2 end=3 cpus=4", 1, "cpus:2"),
        ("# submit,start,end,cpus\n1,3,10,2", "", 1, "cpus:2"),
        ("id,submit,start,end,cpus\n#7,1,3,10,2", "", 1, "cpus:2"),
        (b"submit,start,duration,cpus,end,x,x,node_num\n1,3,7,2,?,\xe9,,9", "", 1, "cpus:2"),
        ("cpu_milli,creation_time,scheduled_time,deletion_time\n1001,1,3,10", "", 1, "cpus:1.001"),
        ("gpu_num,node_num,submit_time,start_time,duration\n16,2,1,3,7", "", 2, "gpus:8"),
        ("submit,start,end,requested_number_of_resources\n1,3,10,4", "", 4, "cpus:1"),
        ("Q,S,Ms,C\n1,3,7000,2", "submit=q start=S duration=Ms/1000 cpus=C", 1, "cpus:2"),
        ("a,1,3,10,50,6.0", "submit=2 start=3 end=4 cpus=5/100 count=6", 6, "cpus:0.5"),
        ("submit,start,end,gpus,mem\n1,3,10,4,lots", "mem= nodes=gpus", 4, "gpus:1"),
    ],
)
def test_csv_layouts_give_the_same_times(read, content, columns, count, each):
    trace = read(content, *columns.split())
    assert times(trace) == [(0, 2, 7)]
    assert (trace.jobs[0].count, trace.jobs[0].each) == (count, Resources.parse(each))


def test_csv_rows_that_cannot_be_replayed_are_counted_by_reason(read):
    header = "submit,start,end,cpus,mem\n"
    trace = read(f"{header}1,2,3,1\n,2,3,1\n1,,3,1\n{header}1,2,NA,1\n1,2,0,1\n1,2,3,-1,64\n")
    assert times(trace) == [(0, 1, 1)]
    assert skipped(trace) == {
        "rows without a submit time": 1,
        "jobs that never started": 1,
        "repeated headers": 1,
        "jobs without a duration or end time": 1,
        "jobs that ended before they started": 1,
        "jobs with no or unknown resources": 1,
    }


OWN = "submit,duration,cpus\n0,1,1\n"


@pytest.mark.parametrize(
    ("content", "columns", "message"),
    [
        (OWN, "when=x", "must be FIELD=NAME"),
        (OWN, "mem=ram", "line 1 has only 'submit', 'duration', 'cpus'"),
        (OWN, "mem=1 mem=2", "names a field twice"),
        (OWN, "end=1 duration=2", "cannot be given together"),
        (OWN, "role=cpus*2", "only times and amounts take a factor"),
        (OWN + "0,5m,1", "duration=duration*60", "line 3: duration: '5m': must be a plain number"),
        (OWN + "1746093600000,1,1", "", "--column submit=NAME/1000"),
        ("when,took,cores\n0,1,1", "", "--column submit=NAME"),
        ("when,took,cores\n0,1,1", "submit=when", "lacks the column duration"),
        ("[]", "submit=1", "does not apply to the json format"),
        ("JobID|AllocCPUS|State\n1|1|FAILED", "", "lacks the column submit.*run: sacct"),
        ("JobID  State\n------ -----\n1      FAILED", "", "is not a sacct -P header"),
        ("JobID|Submit|Elapsed|AllocTRES\n1|0|1|cpu=x", "", "line 2: tres: 'cpu=x'"),
    ],
)
def test_unusable_columns_are_rejected_with_the_cause(read, content, columns, message):
    with pytest.raises(InvalidValue, match=message):
        read(content, *columns.split())


def test_job_in_two_concatenated_sacct_exports_counts_once_with_its_last_duration(read):
    trace = read(SACCT + SACCT.replace("02:05", "03:00"))
    assert times(trace) == [(0, 30, 86_401), (60, 0, 180)]


def test_padded_title_is_not_taken_for_a_header_with_unknown_names(read):
    content = "Cluster report,March,\nQueued,Finished,Cores\n0,60,1\n"
    assert times(read(content, "submit=1", "end=2", "cpus=3")) == [(0, None, 60)]


def test_default_cluster_has_room_for_tasks_that_cannot_share_an_agent(read):
    jobs = read("submit,duration,cpus,count\n0,100,5,3\n").jobs
    assert default_agents(jobs, Resources.of(cpus=8)) == 3
