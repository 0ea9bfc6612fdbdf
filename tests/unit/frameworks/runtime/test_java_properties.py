import pytest
from hypothesis import given
from hypothesis import strategies as st

from frameworks.runtime.java_properties import format_properties, read_properties
from mesos_py.errors import InvalidValue


def test_properties_file_is_parsed_as_spark_parses_it(tmp_path):
    path = tmp_path / "defaults.conf"
    path.write_text(
        "# of ours\n\nspark.app.name   my name \nspark.executor.cores=4\n"
        "spark.executor.memory: 2g\nspark.executorEnv.X=a=b c\nspark.mesos.role\n"
    )
    assert read_properties(path) == {
        "spark.app.name": "my name",
        "spark.executor.cores": "4",
        "spark.executor.memory": "2g",
        "spark.executorEnv.X": "a=b c",
        "spark.mesos.role": "",
    }


def test_properties_line_without_a_key_is_reported_with_its_line_number(tmp_path):
    path = tmp_path / "defaults.conf"
    path.write_text("spark.app.name n\n = x\n")
    with pytest.raises(InvalidValue, match=r"defaults\.conf:2"):
        read_properties(path)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("newline", ["\n", "\r\n", "\r"])
def test_properties_escapes_and_continuations_parse_in_any_encoding_and_newline_style(
    tmp_path, encoding, newline
):
    lines = ["a 1,\\", "  #2", "! no\\", r"b\ c\:d = =\u00e9\ud83d\ude00\\", r"e x\ty", "f g\\"]
    path = tmp_path / "conf"
    path.write_text(newline.join(lines), encoding)
    expected = {"a": "1,#2", "b c:d": "=\xe9\U0001f600\\", "e": "x\ty", "f": "g"}
    assert read_properties(path) == expected


@pytest.mark.parametrize("content", [rb"a \u12", rb"a \ud800", b"a \xff"])
def test_invalid_escapes_and_bytes_in_a_properties_file_are_rejected(tmp_path, content):
    path = tmp_path / "conf"
    path.write_bytes(content)
    with pytest.raises(InvalidValue, match="invalid"):
        read_properties(path)


_TEXT = st.text(st.sampled_from("a.=:#! \\\n\r\tué😀"), min_size=1, max_size=8)


@given(st.dictionaries(_TEXT, _TEXT.map(lambda value: value.strip(" \t")), max_size=4))
def test_formatted_properties_read_back_unchanged(tmp_path_factory, conf):
    path = tmp_path_factory.getbasetemp() / "round-trip.conf"
    path.write_text(format_properties(conf), "ascii")
    assert read_properties(path) == conf
