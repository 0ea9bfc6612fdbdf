"""Whole jobs: Hadoop Streaming's record formats, and user modules named like built-in ones."""

import importlib
import shlex
import subprocess
from pathlib import Path

import pytest

from frameworks import mapreduce
from frameworks.mapreduce import api
from frameworks.mapreduce.client import Target, streaming_options, submission
from frameworks.mapreduce.hadoop import home
from tests.kit.local import LIMIT_S, environment
from tests.kit.mapreduce.local import Jobs
from tests.kit.wheels import ROOT

LIB = "org.apache.hadoop.mapred.lib"
TWO_FIELDS = "-D stream.map.output.field.separator=, -D stream.num.map.output.key.fields=2"
MODULES = ["agent.py", "master.py", "frameworks.py"]


@pytest.fixture(autouse=True)
def here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def run(data, words):
    Path("in").write_bytes(data)
    options = streaming_options.parse(shlex.split(f"-input in -output out {words}"))
    with api.start(options, submission.commands(options), Target(local=1)) as job:
        job.wait(LIMIT_S)
    return Path("out/part-00000").read_bytes()


@pytest.mark.parametrize(
    ("data", "words", "expected"),
    [
        (b"\xef\xbb\xbfb\r\na\r", r"""-mapper "sed 's/$/\r/'" -reducer 'cat -A'""", b"a$\nb$\n"),
        (b"2,2,c,c\n", f"{TWO_FIELDS} -mapper cat -reducer NONE", b"2,2\tc,c\n"),
        (b"LongValueSum:a\t1\nLongValueSum:a\t2\n", "-mapper cat -reducer aggregate", b"a\t3\n"),
        (b"b\ncccccccc\na\n", f"-mapper {LIB}.IdentityMapper", b"0\tb\n2\tcccccccc\n11\ta\n"),
        (
            b"a:b\t1\n",
            "-D stream.reduce.output.field.separator=: -D mapred.textoutputformat.separator=,"
            " -mapper cat -reducer cat",
            b"a,b\t1\n",
        ),
        (
            b"b\tx=2\na=1\n",
            "-D key.value.separator.in.input.line== -D mapred.textoutputformat.separator=,"
            f" -inputformat KeyValueTextInputFormat -mapper {LIB}.IdentityMapper"
            f" -reducer {LIB}.IdentityReducer",
            b"a,1\nb\tx,2\n",
        ),
        (
            b"a,b,c\na\n",
            f"{TWO_FIELDS} -D mesos.streaming.records=hadoop -mapper cat -combiner cat",
            b"a\t\na,b\tc\n",
        ),
    ],
    ids=["line ends", "map only", "aggregate", "offsets", "separators", "key-value", "combiner"],
)
@pytest.mark.extended_except("line ends", "aggregate", "combiner")
def test_streaming_record_formats_produce_the_expected_output(data, words, expected):
    assert run(data, words) == expected


def test_streaming_job_stored_without_a_record_format_passes_bytes_through_unchanged(tmp_path):
    jobs, data = Jobs(tmp_path), b"\xef\xbb\xbfa\t1\r\n"
    jobs.run(data, "cat", "cat", conf={"mapreduce.output.textoutputformat.separator": ","})
    assert jobs.parts == [data]


def test_streaming_programs_get_user_variables_but_not_the_internal_pythonpath(monkeypatch):
    monkeypatch.setenv("PYTHONPATH", f"{ROOT}:/users/own")
    words = "-D mapred.child.env=A=1,B=$A:2,C=3 -cmdenv C=4 -mapper 'printenv PYTHONPATH B C'"
    no_marker = "-D mapreduce.fileoutputcommitter.marksuccessfuljobs=false"
    assert run(b"", f"{words} {no_marker} -reducer NONE") == b"/users/own\n1:2\n4\n"
    assert not Path("out/_SUCCESS").exists()


@pytest.mark.extended
def test_hadoop_command_appends_a_tab_to_keys_without_values_and_runs_no_module_in_the_cwd():
    for name in MODULES:
        Path(name).write_text("raise SystemExit('executed')")
    Path("in").write_text("a\n")
    home.make(Path("home"), local=1)
    words = ["-fs", "local", "-files", ",".join(MODULES), "-mapper", "cat", "-reducer", "cat -A"]
    words += ["-input", f"{Path.cwd()}/in", "-output", f"{Path.cwd()}/out"]
    argv = ["home/bin/hadoop", "jar", "streaming.jar", *words]
    subprocess.run(argv, env=environment(), check=True, timeout=LIMIT_S)
    assert Path("out/part-00000").read_bytes() == b"a^I$\t\n"


def test_mapreduce_functions_import_shipped_modules_named_like_built_in_packages():
    def mapper(line):
        mapreduce.count("modules", line)
        yield line, importlib.import_module(line).OWNER

    for name in MODULES:
        Path(name).write_text("OWNER = 'user'")
    Path("in").write_text("agent\nframeworks\nmaster\n")
    mapreduce.run(mapper=mapper, inputs="in", output="out", files=MODULES, local=1)
    assert Path("out/part-00000").read_text().split()[1::2] == ["user"] * 3
