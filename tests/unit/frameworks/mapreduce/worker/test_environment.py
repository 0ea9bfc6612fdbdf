from __future__ import annotations

from frameworks.mapreduce.model import ids
from frameworks.mapreduce.model.job import JobSpec, Piece, Program, Split
from frameworks.mapreduce.model.work import Work
from frameworks.mapreduce.worker import environment

SPEC = JobSpec(
    job_id="job_1_0001",
    name="words",
    user="ann",
    inputs=("/a", "/b"),
    output="/out",
    mapper=Program(command="cat"),
    reduces=3,
    conf={"mapreduce.task.io.sort.mb": "5", "my.own-name": "x"},
)
MAP = "attempt_1_0001_m_000007_2"
REDUCE = "attempt_1_0001_r_000002_0"


def properties(attempt, **work):
    name = ids.parse_attempt(attempt)
    assert name is not None
    return environment.task_properties(
        SPEC, Work(attempt=attempt, job_url="", **work), name, local_dir="/jobs"
    )


def of(given=None, found=None, env=None):
    return environment.program_environment(
        given or {}, found or {}, env or {}, cwd="/cwd", tmp="/tmp/x"
    )


def test_map_properties_describe_its_split_and_task():
    split = Split((Piece("/a", 100, 50), Piece("/b", 0, 5)), 55)
    found = properties(MAP, split=split, maps=9)
    assert found["mapreduce.map.input.file"] == "/a"
    assert found["mapreduce.map.input.start"] == "100"
    assert found["mapreduce.map.input.length"] == "50"
    assert found["mapreduce.task.partition"] == "7"
    assert found["mapreduce.task.id"] == "task_1_0001_m_000007"
    assert found["mapreduce.job.maps"] == "9"


def test_input_length_of_a_compressed_file_is_the_split_size():
    found = properties(MAP, split=Split((Piece("/a.gz", 0, -1),), 1234))
    assert found["mapreduce.map.input.length"] == "1234"


def test_reduce_properties_have_an_output_directory_and_no_input_file():
    found = properties(REDUCE, out="/out/_temporary/x/part-00002")
    assert "mapreduce.map.input.file" not in found
    assert found["mapreduce.task.ismap"] == "false"
    assert found["mapreduce.task.output.dir"] == "/out/_temporary/x"
    assert found["mapreduce.job.reduces"] == "3"


def test_properties_are_exported_under_old_and_new_names():
    env = of(found=properties(MAP, split=Split((), 0)))
    assert env["mapreduce_task_io_sort_mb"] == env["io_sort_mb"] == "5"
    assert env["mapreduce_task_attempt_id"] == env["mapred_task_id"] == MAP
    assert env["mapreduce_job_local_dir"] == env["job_local_dir"] == "/jobs"
    assert env["mapred_input_dir"] == "/a,/b"
    assert env["my_own_name"] == "x"


def test_job_env_overrides_properties_which_override_the_worker_env():
    env = of({"A": "worker", "b_c": "worker", "D": "worker"}, {"b.c": "conf"}, {"A": "job"})
    assert (env["A"], env["b_c"], env["D"]) == ("job", "conf", "worker")


def test_the_directory_of_the_attempt_is_first_in_path():
    assert of({"PATH": "/bin"})["PATH"] == "/cwd:/bin"
    assert of({"PATH": "/bin"}, env={"PATH": "/own"})["PATH"] == "/cwd:/own"
    assert of()["PATH"].startswith("/cwd:/usr/local/bin")
    assert of()["TMPDIR"] == "/tmp/x"


def test_oversized_and_nul_containing_variables_are_omitted():
    env = of(found={"long": "x" * environment.MAX_VALUE, "nul": "a\0b", "ok": "1"})
    assert "long" not in env
    assert "nul" not in env
    assert env["ok"] == "1"
    many = {f"n{number}": "x" * 60_000 for number in range(100)}
    assert sum(map(len, of(found=many).values())) < environment.MAX_ALL + 1000
