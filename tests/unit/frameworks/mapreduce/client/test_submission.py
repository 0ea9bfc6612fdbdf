"""Building a job spec from options, and shipping its files."""

import tarfile
from pathlib import Path

import pytest

from frameworks.mapreduce.client import submission
from frameworks.mapreduce.client.streaming_options import parse
from frameworks.mapreduce.model import ids
from mesos_py.errors import InvalidValue, MesosPyError, NotFound

JOB = "job_20261128141500_0001"


@pytest.fixture
def here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return tmp_path


def job(*words, staging="stage"):
    options = parse(["-input", "in", "-output", "out", "-mapper", "cat", *words])
    programs = submission.commands(options)
    made = submission.build_spec(
        options, programs, job_id=JOB, user="u", staging=staging, now_s=5.0
    )
    return made, options.shipped


def refused(*words):
    with pytest.raises(InvalidValue) as caught:
        job(*words)
    return caught.value


def test_input_and_output_paths_become_absolute_urls(here):
    made, _ = job("-input", "/data/*.gz,memory://bucket/x")
    assert made.inputs == (f"file://{here}/in", "file:///data/*.gz", "memory://bucket/x")
    assert made.output == f"file://{here}/out"


@pytest.mark.parametrize(
    ("words", "name"),
    [
        ([], "cat"),
        (["-D", "mapred.job.name=mine"], "mine"),
    ],
)
def test_job_name_defaults_to_the_mapper_unless_set_by_property(here, words, name):
    assert job(*words)[0].name == name


def test_default_job_name_is_the_script_not_the_interpreter(here):
    (here / "wc.py").touch()
    options = parse(["-input", "i", "-output", "o", "-mapper", "python3 wc.py x", "-file", "wc.py"])
    programs = submission.commands(options)
    assert (
        submission.build_spec(options, programs, job_id=JOB, user="u", staging="s", now_s=0).name
        == "wc.py"
    )


def test_new_job_ids_are_valid_and_vary():
    made = {submission.new_job_id() for _ in range(50)}
    assert len(made) > 40
    for each in made:
        assert ids.checked_job_id("job", each) == each


@pytest.mark.parametrize(
    "words",
    [
        ["-D", "mapreduce.job.output.key.comparator.class=a.b.Mine"],
        ["-D", "stream.reduce.output.field.separator="],
        ["-D", "mapreduce.map.env=no value"],
        ["-D", "mapred.output.compress=true", "-D", "mapred.output.compression.codec=x"],
        ["-D", "stream.map.output.field.separator="],
        ["-D", "stream.reduce.input.field.separator="],
    ],
)
def test_property_that_tasks_cannot_honor_is_rejected_at_submission(here, words):
    assert refused(*words).field.startswith(("mapreduce.", "stream."))


def test_a_command_with_an_open_quote_is_refused(here):
    assert refused("-reducer", "sh -c 'x").field == "-reducer"


@pytest.mark.parametrize("command", ["m.py arg", "./m.py"])
def test_local_script_that_is_not_shipped_is_rejected(here, command):
    (here / "m.py").touch()
    error = refused("-reducer", command)
    assert "-file" in error.reason
    assert job("-reducer", "m.py arg", "-file", "m.py")[0].reducer.command == "m.py arg"


def test_streaming_commands_on_the_search_path_or_with_absolute_paths_are_left_unchanged(here):
    (here / "cat").touch()
    made, _ = job("-reducer", "/usr/bin/env cat", "-combiner", "cat")
    assert made.reducer.command == "/usr/bin/env cat"
    assert made.combiner.command == "cat"


# ---- Shipping ------------------------------------------------------------------------------


def shipped(*words):
    made, given = job(*words)
    return submission.ship(made, given).shipped


def read(url):
    return Path(url.removeprefix("file://")).read_bytes()


def test_shipped_file_is_copied_to_staging_and_marked_executable(here):
    (here / "m.py").write_bytes(b"code")
    (one,) = shipped("-file", "m.py")
    assert (one.name, one.archive, one.executable) == ("m.py", False, True)
    (here / "m.py").write_bytes(b"changed later")
    assert read(one.url) == b"code"
    assert one.url.startswith(f"file://{here}/stage/files/")


def test_shipped_files_with_the_same_basename_do_not_collide(here):
    for number in ("1", "2"):
        (here / number).mkdir()
        (here / number / "f").write_text(number)
    one, other = shipped("-files", "1/f#a,2/f#b")
    assert (one.name, other.name) == ("a", "b")
    assert (read(one.url), read(other.url)) == (b"1", b"2")


def test_shipped_archive_keeps_its_extension(here):
    (here / "x.tar.gz").write_bytes(b"...")
    (one,) = shipped("-archives", "x.tar.gz#data")
    assert (one.name, one.archive) == ("data", True)
    assert one.url.endswith("/x.tar.gz")


def test_shipped_directory_is_packed_as_a_tar_archive(here):
    (here / "lib" / "sub").mkdir(parents=True)
    (here / "lib" / "sub" / "f").write_bytes(b"deep")
    (one,) = shipped("-file", "lib")
    assert (one.name, one.archive) == ("lib", True)
    with tarfile.open(one.url.removeprefix("file://")) as tar:
        member = tar.extractfile("sub/f")
        assert member is not None
        assert member.read() == b"deep"


def test_file_on_the_cluster_file_system_is_not_copied(here, monkeypatch):
    monkeypatch.setenv("MESOS_PY_MAPREDUCE_FS", str(here / "dfs"))
    (here / "dfs").mkdir()
    (here / "dfs" / "m.py").write_bytes(b"code")
    (one,) = shipped("-files", "hdfs:///m.py#n.py")
    assert one.url == f"file://{here}/dfs/m.py"
    assert one.executable
    assert not (here / "stage").exists()


def test_missing_file_to_ship_is_named_in_the_error(here):
    made, given = job("-file", "absent.py")
    with pytest.raises(NotFound) as caught:
        submission.ship(made, given)
    assert "-file" in caught.value.message
    assert "absent.py" in caught.value.message


def test_directory_given_as_an_archive_is_rejected(here):
    (here / "d").mkdir()
    made, given = job("-archives", "d")
    with pytest.raises(InvalidValue) as caught:
        submission.ship(made, given)
    assert caught.value.field == "-archives"


def test_unwritable_staging_directory_gives_an_error_naming_the_file(here):
    (here / "m.py").touch()
    (here / "stage").write_text("in the way")
    made, given = job("-file", "m.py")
    with pytest.raises(MesosPyError) as caught:
        submission.ship(made, given)
    assert "m.py: cannot be shipped to" in caught.value.message


def test_remove_staging_deletes_shipped_files_and_is_idempotent(here):
    (here / "m.py").touch()
    made, given = job("-file", "m.py")
    submission.ship(made, given)
    submission.remove_staging(made)
    submission.remove_staging(made)
    assert sorted(path.name for path in here.iterdir()) == ["m.py"]


@pytest.mark.parametrize("text", ["\N{SUPERSCRIPT TWO}", "--5", "9" * 5000, "", "1.5"])
def test_malformed_integer_property_is_rejected(here, text):
    assert "must be an integer" in refused("-D", f"mapreduce.job.maps={text}").message


def test_escaped_comma_does_not_split_an_input_path(here):
    assert job("-input", r"a\,b,{c\},d}")[0].inputs[1:] == (
        rf"file://{here}/a\,b",
        rf"file://{here}/{{c\}},d}}",
    )
