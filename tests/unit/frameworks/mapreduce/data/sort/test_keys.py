"""Line keys and the sortable encoding of lines."""

import pytest

from frameworks.mapreduce.data.sort.keys import Keys
from mesos_py.errors import InvalidValue


@pytest.mark.parametrize(
    ("fields", "separator", "line", "key"),
    [
        (1, b"\t", b"a\tb\tc", b"a"),
        (2, b"\t", b"a\tb\tc", b"a\tb"),
        (3, b"\t", b"a\tb\tc", b"a\tb\tc"),
        (9, b"\t", b"a\tb\tc", b"a\tb\tc"),
        (1, b"\t", b"no separator", b"no separator"),
        (1, b"\t", b"", b""),
        (1, b"\t", b"\tvalue", b""),
        (1, b"\t", b"with newline\t1\n", b"with newline"),
        (2, b"::", b"a::b:::c", b"a::b"),
    ],
)
def test_line_key_is_the_configured_number_of_leading_fields(fields, separator, line, key):
    assert Keys(separator, fields).key(line) == key


def test_key_settings_are_read_from_job_properties():
    keys = Keys.of(
        {
            "stream.map.output.field.separator": ".",
            "stream.num.map.output.key.fields": "4",
            "mapreduce.map.output.key.field.separator": "é",
            "mapreduce.job.output.key.comparator.class": (
                "org.apache.hadoop.mapreduce.lib.partition.KeyFieldBasedComparator"
            ),
            "mapreduce.partition.keycomparator.options": "-k2,2nr",
        }
    )
    assert (keys.separator, keys.fields, keys.part_separator) == (b".", 4, b"\xc3\xa9")
    assert [part.field for part in keys.parts] == [2]


def test_comparator_options_are_ignored_without_the_comparator_class():
    assert Keys.of({"mapreduce.partition.keycomparator.options": "-k2,2nr"}) == Keys()


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("stream.map.output.field.separator", ""),
        ("stream.map.output.field.separator", "\n"),
        ("mapreduce.map.output.key.field.separator", ""),
        ("mapreduce.job.output.key.comparator.class", "org.example.Mine"),
    ],
)
def test_invalid_key_property_is_named_in_the_error(name, value):
    with pytest.raises(InvalidValue, match=name):
        Keys.of({name: value})


def test_sortable_line_encoding_round_trips_and_keeps_the_length_of_plain_lines():
    block = b"b\t1\nno separator\na\tx\ty\n\n\t\n"
    assert Keys().sortable(block) == b"b\x001\nno separator\na\x00x\ty\n\n\x00\n"
    assert Keys().plain(Keys().sortable(block)) == block


def test_sortable_line_encoding_escapes_bytes_0_and_1_in_keys():
    form = Keys().sortable(b"\x00\x01\t\x00\x01\n")
    assert form == b"\x01\x01\x01\x02\x00\x00\x01\n"
    assert Keys().plain(form) == b"\x00\x01\t\x00\x01\n"


def test_sortable_encoding_rejects_a_block_without_a_final_newline():
    with pytest.raises(InvalidValue, match="no newline"):
        Keys().sortable(b"a\nb")
