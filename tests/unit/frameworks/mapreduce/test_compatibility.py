"""Hadoop properties and options: applied, warned about or rejected."""

import pytest

from frameworks.mapreduce import api, conf
from frameworks.mapreduce.client import streaming_options
from frameworks.mapreduce.extra import explain_missing_extra
from mesos_py.errors import InvalidValue, MesosPyError


def parse(*words):
    return streaming_options.parse(["-input", "in", "-output", "out", "-mapper", "cat", *words])


@pytest.mark.parametrize(
    "setting",
    [
        "mapreduce.map.output.compress.codec=org.apache.hadoop.io.compress.SnappyCodec",
        "mapreduce.map.memory.mb=-1",
        "mapreduce.job.maps=0",
        "mapreduce.job.priority=DEFAULT",
        "mapred.job.queue.name=batch",
        "io.sort.factor=100",
        "mapredce.job.reduces=2",
        "mapreduce.partition.keycomparator.options=-n",
    ],
)
def test_property_without_effect_produces_a_warning(setting):
    name, value = setting.split("=")
    (warning,) = parse("-D", setting).warnings
    assert warning.startswith(name)
    options = api.options_of({"mapper": "cat", "inputs": "i", "output": "o", "conf": {name: value}})
    assert options.warnings == [warning]


@pytest.mark.parametrize(
    "setting",
    [
        "stream.map.output=typedbytes",
        "mapred.output.value.groupfn.class=a.b.C",
        "mapred.reducer.class=a.b.C",
        "mapreduce.input.pathFilter.class=a.b.C",
        "mapred.linerecordreader.maxlength=10",
        "mapreduce.job.cache.files=a",
        "mapreduce.shuffle.ssl.enabled=true",
    ],
)
def test_unsupported_property_that_changes_behavior_is_rejected(setting):
    with pytest.raises(InvalidValue) as caught:
        parse("-D", setting)
    assert caught.value.field == setting.partition("=")[0]


@pytest.mark.parametrize("words", ["-reducer aggregate", "-D mapred.textoutputformat.separator=,"])
def test_raw_record_mode_rejects_incompatible_options(words):
    with pytest.raises(InvalidValue, match="records=raw"):
        parse("-D", "mesos.streaming.records=raw", *words.split())


@pytest.mark.parametrize("option", sorted(streaming_options.IGNORED))
def test_ignored_option_produces_a_warning(option):
    assert parse(option, "x").warnings[0].startswith(option)


def test_supported_and_user_properties_produce_no_warnings():
    options = parse("-D", "my.own=1", "-D", "mapred.job.map.memory.mb=2GB", "-io", "text")
    assert options.warnings == []
    assert conf.MAP_MEMORY_MB.of(options.conf) == 2048


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_the_command_line_overrides_a_conf_file(tmp_path, encoding):
    (tmp_path / "c").write_text(
        '<configuration>\r\n<property name="a" value="1"/><property>'
        "<name>mapred.reduce.tasks</name><value>3</value></property></configuration>",
        encoding,
    )
    options = parse("-D", "a=2", "-conf", str(tmp_path / "c"))
    assert (options.reduces, options.conf["a"]) == (3, "2")


@pytest.mark.parametrize("text", ["", "<a/>", "<configuration><property/></configuration>"])
def test_an_invalid_conf_file_is_refused(tmp_path, text):
    (tmp_path / "c").write_text(text)
    with pytest.raises(InvalidValue, match="-conf"):
        parse("-conf", str(tmp_path / "c"))


def test_missing_extra_error_names_the_package_to_install():
    with pytest.raises(MesosPyError, match=r"mesos-py\[mapreduce\]"), explain_missing_extra():
        raise ModuleNotFoundError(name="numpy")
