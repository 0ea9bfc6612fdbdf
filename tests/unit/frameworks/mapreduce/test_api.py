"""The Python job API: validation before anything runs."""

import threading
from pathlib import Path

import pytest

from frameworks.mapreduce import api, functions
from frameworks.mapreduce.client import Target, from_environment
from mesos_py.errors import InvalidValue

LOCK = threading.Lock()


def words(line):
    for word in line.split():
        yield word, 1


def total(word, counts):
    yield word, sum(counts)


def uses_lock(line):
    with LOCK:
        yield line, 1


def asked(**more):
    return {"mapper": words, "reducer": total, "inputs": "in", "output": "out", **more}


def made(**more):
    request = asked(**more)
    options = api.options_of(request)
    return options, api.programs_of(request, options)


def refused(**more):
    with pytest.raises(InvalidValue) as caught:
        made(**more)
    return caught.value


def test_mapper_and_combiner_functions_are_serialized():
    options, programs = made(combiner=total)
    assert options.reduces == 1
    assert list(functions.unpacked(programs.mapper.function)("a b")) == [("a", 1), ("b", 1)]
    assert programs.combiner.function
    assert not programs.mapper.command


def test_command_mapper_can_be_combined_with_a_function_reducer():
    _, programs = made(mapper="cat", reducer=total)
    assert programs.mapper.command == "cat"
    assert programs.reducer.function


def test_without_a_reducer_there_are_no_reduces():
    options, programs = made(reducer=None, combiner=total)
    assert options.reduces == 0
    assert (programs.combiner, programs.reducer) == (None, None)
    assert options.conf["mapreduce.job.reduces"] == "0"


def test_reduces_without_a_reducer_are_refused():
    assert refused(reducer=None, reduces=3).field == "reduces"


def test_values_of_properties_may_be_numbers_and_booleans():
    options, _ = made(conf={"mapreduce.map.speculative": False, "mapred.reduce.tasks": 4}, name="n")
    assert options.conf["mapreduce.map.speculative"] == "false"
    assert options.reduces == 4
    assert options.conf["mapreduce.job.name"] == "n"


def test_inputs_accept_strings_paths_and_lists():
    assert made(inputs="a,b/*")[0].inputs == ["a", "b/*"]
    assert made(inputs=[Path("a"), "b"])[0].inputs == ["a", "b"]
    assert made(inputs=Path("a"))[0].inputs == ["a"]


@pytest.mark.parametrize("name", ["mapper", "inputs", "output"])
def test_empty_required_argument_is_named_in_the_error(name):
    assert refused(**{name: ""}).field == name


def test_unknown_job_argument_is_rejected():
    assert refused(mappper=words).field == "mappper"


@pytest.mark.parametrize("work", [3, ["cat"]])
def test_mapper_or_reducer_must_be_a_function_or_a_command(work):
    assert refused(mapper=work).field == "mapper"
    assert refused(reducer=work).field == "reducer"


def test_unpicklable_closure_variable_is_named_in_the_error():
    lock = threading.Lock()

    def bad(line):
        with lock:
            yield line, 1

    error = refused(mapper=bad)
    assert error.field == "mapper"
    assert "create lock inside the function" in error.reason


def test_shipped_files_use_hadoop_fragment_names_and_must_be_unique():
    options, _ = made(files=["a/b.py", "c#d"], archives=["x.zip#x"])
    assert [(each.name, each.archive) for each in options.shipped] == [
        ("b.py", False),
        ("d", False),
        ("x", True),
    ]
    assert refused(files=["a/f", "b/f"]).field == "files"


def test_a_bad_partitioner_is_refused():
    assert refused(partitioner="range").field == "partitioner"


# ---- Where -----------------------------------------------------------------------------------


def test_conflicting_or_invalid_submission_target_options_are_rejected():
    with pytest.raises(InvalidValue) as caught:
        Target(local=2, master="m:1")
    assert caught.value.field == "local"
    with pytest.raises(InvalidValue):
        Target(local=0)
    with pytest.raises(InvalidValue):
        Target(local=1, state="s")


def test_submission_target_falls_back_to_environment_variables(monkeypatch):
    for name in ("MESOS_PY_MAPREDUCE_LOCAL", "MESOS_PY_MAPREDUCE_TRACKER", "MESOS_PY_MASTER"):
        monkeypatch.delenv(name, raising=False)
    assert from_environment(Target()).master == "127.0.0.1:5060"
    monkeypatch.setenv("MESOS_PY_MASTER", "m:1")
    assert from_environment(Target(state="s")) == Target(master="m:1", state="s")
    monkeypatch.setenv("MESOS_PY_MAPREDUCE_TRACKER", "http://t:1")
    assert from_environment(Target()) == Target(tracker="http://t:1")
    monkeypatch.setenv("MESOS_PY_MAPREDUCE_LOCAL", "3")
    assert from_environment(Target()) == Target(local=3)
    assert from_environment(Target(master="x:1")) == Target(master="x:1")
    monkeypatch.setenv("MESOS_PY_MAPREDUCE_LOCAL", "many")
    with pytest.raises(InvalidValue):
        from_environment(Target())
