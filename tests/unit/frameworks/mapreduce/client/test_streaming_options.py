"""Parsing of Hadoop Streaming options as users and mrjob pass them."""

import pytest

from frameworks.mapreduce.client import streaming_options
from frameworks.mapreduce.client.streaming_options import FileToShip, HelpRequested, parse
from mesos_py.errors import InvalidValue

NEEDED = ["-input", "in", "-output", "out", "-mapper", "cat"]


def refused(*words, with_needed=True):
    with pytest.raises(InvalidValue) as caught:
        parse([*(NEEDED if with_needed else []), *words])
    return caught.value


def test_minimal_streaming_options_default_to_one_identity_reducer():
    found = parse(NEEDED)
    assert found.inputs == ["in"]
    assert (found.output, found.mapper) == ("out", "cat")
    # Without a reducer, the map output is passed through sorted.
    assert (found.reducer, found.reduces) == ("cat", 1)
    assert found.partitioner == "hash"


def test_streaming_options_are_accepted_in_any_order_with_one_dash_or_two():
    words = "-reducer wc --numReduceTasks 3 -output o -D mapreduce.job.name=n -mapper m -input i"
    found = parse(words.split())
    assert (found.reducer, found.reduces, found.mapper) == ("wc", 3, "m")
    assert found.conf["mapreduce.job.name"] == "n"


def test_lazy_output_is_off_unless_requested():
    assert not parse(NEEDED).lazy_output
    assert parse([*NEEDED, "-lazyOutput"]).lazy_output


def test_inputs_accumulate_and_split_at_commas_outside_braces():
    found = parse([*NEEDED, "-input", "a,b{c,d}/*,", "-input", "e"])
    assert found.inputs == ["in", "a", "b{c,d}/*", "e"]


@pytest.mark.parametrize("missing", ["-input", "-output", "-mapper"])
def test_missing_required_streaming_option_is_named_in_the_error(missing):
    at = NEEDED.index(missing)
    error = refused(*NEEDED[:at], *NEEDED[at + 2 :], with_needed=False)
    assert error.field == missing


@pytest.mark.parametrize(
    "words",
    [
        ["-reducer", "NONE"],
        ["-numReduceTasks", "0", "-reducer", "wc"],
        ["-D", "mapreduce.job.reduces=0", "-combiner", "wc"],
        ["-jobconf", "mapred.reduce.tasks=0"],
    ],
)
def test_zero_reduces_disable_the_reducer_and_combiner(words):
    found = parse([*NEEDED, *words])
    assert (found.reducer, found.combiner, found.reduces) == (None, None, 0)
    assert found.conf["mapreduce.job.reduces"] == "0"


def test_num_reduce_tasks_option_overrides_the_property():
    assert parse([*NEEDED, "-numReduceTasks", "4", "-D", "mapred.reduce.tasks=2"]).reduces == 4


def test_last_value_of_a_property_wins_under_its_old_or_new_name():
    found = parse([*NEEDED, "-D", "mapred.reduce.tasks=2", "-D", "mapreduce.job.reduces=5"])
    assert found.reduces == 5


def test_dash_d_option_accepts_an_attached_property_and_an_empty_value():
    found = parse([*NEEDED, "-Dmy.own=a=b", "-D", "empty="])
    assert found.conf["my.own"] == "a=b"
    assert found.conf["empty"] == ""


def test_job_property_with_an_invalid_value_is_rejected():
    error = refused("-D", "mapreduce.map.memory.mb=lots")
    assert error.field == "mapreduce.map.memory.mb"
    assert error.value == "lots"


@pytest.mark.parametrize("word", ["noequals", "=value"])
def test_property_without_a_name_or_equals_sign_is_rejected(word):
    assert refused("-D", word).field == "-D"


def test_file_and_archive_options_are_parsed_with_their_link_names():
    found = parse(
        [
            *NEEDED,
            *("-file", "dir/m#1.py"),
            *("-files", "hdfs:///a/b.txt#c.txt,local.py"),
            *("-archives", "hdfs:///x.tgz#x,y.zip"),
            *("-cacheFile", "hdfs:///p/q#r"),
            *("-cacheArchive", "z.tar.gz#z"),
        ]
    )
    assert found.shipped == [
        FileToShip("-file", "dir/m#1.py", "m#1.py"),
        FileToShip("-files", "hdfs:///a/b.txt", "c.txt"),
        FileToShip("-files", "local.py", "local.py"),
        FileToShip("-archives", "hdfs:///x.tgz", "x", True),
        FileToShip("-archives", "y.zip", "y.zip", True),
        FileToShip("-cacheFile", "hdfs:///p/q", "r"),
        FileToShip("-cacheArchive", "z.tar.gz", "z", True),
    ]


def test_two_shipped_files_with_the_same_name_are_rejected_naming_both():
    error = refused("-file", "a/m.py", "-files", "b/m.py")
    assert error.field == "-files"
    assert "a/m.py" in error.reason
    assert "b/m.py" in str(error)


def test_same_file_given_twice_is_shipped_once():
    assert len(parse([*NEEDED, "-file", "a/m.py", "-file", "a/m.py"]).shipped) == 1


@pytest.mark.parametrize("text", ["a#", "a#b/c", "#b"])
def test_invalid_shipped_file_link_name_fragment_is_rejected(text):
    assert refused("-files", text).value == text


def test_cmdenv_requires_a_valid_name_and_an_equals_sign():
    found = parse([*NEEDED, "-cmdenv", "A=b=c", "-cmdenv", "EMPTY="])
    assert found.env == {"A": "b=c", "EMPTY": ""}
    assert refused("-cmdenv", "1A=b").field == "-cmdenv"
    assert refused("-cmdenv", "A").field == "-cmdenv"


@pytest.mark.parametrize(
    ("text", "kind"),
    [
        ("org.apache.hadoop.mapred.lib.KeyFieldBasedPartitioner", "key-field"),
        ("org.apache.hadoop.mapreduce.lib.partition.KeyFieldBasedPartitioner", "key-field"),
        ("KeyFieldBasedPartitioner", "key-field"),
        ("org.apache.hadoop.mapred.lib.HashPartitioner", "hash"),
    ],
)
def test_partitioner_is_accepted_by_class_or_short_name(text, kind):
    assert parse([*NEEDED, "-partitioner", text]).partitioner == kind
    assert parse([*NEEDED, "-D", f"mapred.partitioner.class={text}"]).partitioner == kind


def test_unsupported_partitioner_or_format_lists_the_supported_ones():
    assert "KeyFieldBasedPartitioner" in refused("-partitioner", "a.b.TotalOrder").reason
    assert "TextInputFormat" in refused("-inputformat", "SequenceFileInputFormat").reason
    assert "TextOutputFormat" in refused("-outputformat", "NullOutputFormat").reason


def test_streaming_formats_are_accepted_by_class_or_short_name():
    found = parse([*NEEDED, "-inputformat", "org.apache.hadoop.mapred.TextInputFormat"])
    assert found.input_format == "text"
    assert parse([*NEEDED, "-outputformat", "TextOutputFormat"]).output_format == "text"
    found = parse([*NEEDED, "-inputformat", "org.apache.hadoop.mapred.lib.NLineInputFormat"])
    assert found.input_format == "nline"


def test_java_classes_as_programs_are_refused():
    error = refused("-reducer", "org.example.jobs.MyReducer")
    assert "Java" in error.reason
    assert refused("-combiner", "aggregate").field == "-combiner"


def test_command_with_dots_and_capitals_is_not_mistaken_for_a_java_class():
    assert parse([*NEEDED, "-reducer", "./my.Reducer arg"]).reducer == "./my.Reducer arg"


@pytest.mark.parametrize("name", sorted(streaming_options.REFUSED))
def test_unsupported_hadoop_option_is_rejected_as_not_supported(name):
    error = refused(name, "value")
    assert error.field == name
    assert "not supported" in error.reason


def test_unknown_option_suggests_the_closest_match():
    assert "did you mean -mapper" in refused("-maper", "x").reason
    assert "did you mean -numReduceTasks" in refused("-numreducetasks", "1").reason


def test_unexpected_positional_argument_is_rejected():
    assert refused("stray").value == "stray"


def test_an_option_without_its_value_is_refused():
    assert refused("-reducer").field == "-reducer"


def test_single_value_option_given_twice_is_rejected():
    assert refused("-mapper", "other").field == "-mapper"


def test_help_lists_options_and_info_lists_properties():
    with pytest.raises(HelpRequested) as caught:
        parse(["-help"])
    assert "-numReduceTasks N" in str(caught.value)
    assert "mapreduce.job.reduces" not in str(caught.value)
    with pytest.raises(HelpRequested) as caught:
        parse(["-info"])
    assert "mapreduce.job.reduces" in str(caught.value)


def test_typical_mrjob_command_line_is_parsed():
    words = [
        *("-files", "hdfs:///user/u/tmp/mrjob/k/files/wc.py#wc.py"),
        *("-archives", "hdfs:///user/u/tmp/mrjob/k/files/mrjob.zip#mrjob.zip"),
        *("-D", "mapreduce.job.name=wc", "-D", "stream.num.map.output.key.fields=2"),
        *("-partitioner", "org.apache.hadoop.mapred.lib.KeyFieldBasedPartitioner"),
        *("-cmdenv", "TZ=UTC", "-input", "hdfs:///i/a", "-input", "hdfs:///i/b"),
        *("-output", "hdfs:///user/u/out"),
        *("-mapper", "/bin/sh -ex setup-wrapper.sh python3 wc.py --step-num=0 --mapper"),
        *("-combiner", "sh -c 'a | b'", "-reducer", "python3 wc.py --step-num=0 --reducer"),
    ]
    found = parse(words)
    assert found.combiner == "sh -c 'a | b'"
    assert found.inputs == ["hdfs:///i/a", "hdfs:///i/b"]
    assert found.shipped[1] == FileToShip(
        "-archives", "hdfs:///user/u/tmp/mrjob/k/files/mrjob.zip", "mrjob.zip", True
    )
