"""Encodings and limits of files that users write."""

import pytest

from mesos_py.config import textfiles
from mesos_py.errors import InvalidValue


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
def test_read_text_decodes_by_bom_and_normalizes_line_endings(tmp_path, encoding):
    (tmp_path / "f").write_bytes("\ufeffé\r\nb\rc\n".encode(encoding))
    assert textfiles.read_text("f", tmp_path / "f") == "é\nb\nc\n"


@pytest.mark.parametrize(
    ("data", "reason"), [(b"x" * 11, "larger than 10"), (b"a\xe9", "byte 1"), (b"a\0", "null")]
)
def test_oversized_undecodable_or_binary_file_is_rejected(tmp_path, data, reason):
    (tmp_path / "f").write_bytes(data)
    with pytest.raises(InvalidValue, match=reason):
        textfiles.read_text("f", tmp_path / "f", max_bytes=10)


@pytest.mark.parametrize("depth", [textfiles.MAX_DEPTH + 1, 5000])
def test_deeply_nested_json_or_toml_is_rejected(depth):
    text = "[" * depth + "]" * depth
    with pytest.raises(InvalidValue, match="nested"):
        textfiles.parse_json("f", text)
    with pytest.raises(InvalidValue, match="nested"):
        textfiles.parse_toml("f", f"a = {text}")


def test_repeated_json_keys_are_listed_once_and_keep_their_last_value():
    text = '{"a": 1, "b": {"c": 1, "c": 2}, "a": 2, "a": 3, "d": {"b": 0}}'
    content, repeated = textfiles.parse_json_with_repeats("f", text)
    assert content == {"a": 3, "b": {"c": 2}, "d": {"b": 0}}
    assert repeated == ["c", "a"]


def test_strict_json_refuses_a_repeated_key_without_showing_its_values():
    with pytest.raises(InvalidValue) as caught:
        textfiles.parse_strict_json("f", '[{"a": "x", "a": "y"}]', source="file")
    assert caught.value.message == "f: 'file': has the key 'a' twice"
