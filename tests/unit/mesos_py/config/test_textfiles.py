"""Encodings and limits of files that users write."""

import io
import json
import sys
import tomllib
from unittest.mock import Mock

import pytest

from mesos_py.config import document_limits, textfiles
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


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        ("a = 1".encode("utf-16-le"), "null character"),
        ("a = 1".encode("utf-32-be"), "null character"),
        (b"\xff\xfe", "only a byte order mark"),
        (b"\xef\xbb\xbfa\xe9", "invalid UTF-8 at byte 4"),
        (b"\xff\xfea\0b", "invalid UTF-16-LE at byte 4"),
    ],
)
def test_text_with_a_missing_or_wrong_byte_order_mark_is_rejected(data, reason):
    with pytest.raises(InvalidValue, match=reason):
        textfiles.decode_text("f", data, source="f")


def test_error_handler_applies_to_utf_8_but_does_not_hide_truncated_utf_16():
    assert textfiles.decode(b"caf\xe9", "backslashreplace") == "caf\\xe9"
    with pytest.raises(UnicodeDecodeError):
        textfiles.decode("ann\n".encode("utf-16")[:-1], "backslashreplace")


def test_empty_file_that_notepad_saved_as_utf_8_is_read_as_empty():
    assert textfiles.decode_text("f", b"\xef\xbb\xbf", source="f") == ""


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


def test_stdin_is_read_only_up_to_the_first_byte_past_the_limit(monkeypatch):
    monkeypatch.setattr(sys, "stdin", Mock(buffer=io.BytesIO(b"x" * 100)))
    with pytest.raises(InvalidValue, match="'-': is larger than 10 bytes"):
        textfiles.read_argument("f", "-", max_bytes=10)
    assert sys.stdin.buffer.tell() == 11


@pytest.mark.parametrize("part", ["a", '"a=b"', " 'a,b' ", r'"\\"', r'"\"["'])
@pytest.mark.parametrize("form", ["{} = 1", "[{}]", "[[{}]]", "x = {{ {} = 1 }}"])
def test_long_dotted_key_is_refused_before_parsing(monkeypatch, form, part):
    monkeypatch.delattr(tomllib._parser, "parse_key")
    with pytest.raises(InvalidValue, match="nested more than 64 levels"):
        textfiles.parse_toml("f", form.format(".".join([part] * 20_000)))


DOTS = "." * 100


@pytest.mark.parametrize(
    "text",
    [
        rf'a = "\"{DOTS}\\" # {DOTS}',
        rf"a = ['\', '{DOTS}', '\\', '{DOTS}']",
        f'a = """\n"" {DOTS}\\"""\n{DOTS}"""" # "{DOTS}',
        f"a = '''\n'' {DOTS}\n''''' # '{DOTS}",
        f"a = [{'0.5, ' * 100}]",
        f"a = 0.5\n{'.'.join('b' * 64)} = 0.5",
    ],
)
def test_dots_in_strings_comments_and_numbers_hide_no_key_and_count_as_none(text):
    assert textfiles.parse_toml("f", text) == tomllib.loads(text)
    assert document_limits.toml_excess(f"{text}\n{'k.' * 100}k = 1") == document_limits.TOO_DEEP


@pytest.mark.parametrize(
    ("limit", "line", "reason"),
    [("MAX_TOML_TABLES", "[t{}]\n", "5 tables"), ("MAX_TOML_VALUES", "k{} = 1\n", "5 values")],
)
def test_toml_is_refused_from_the_first_entry_past_a_limit(monkeypatch, limit, line, reason):
    monkeypatch.setattr(document_limits, limit, 5)
    assert len(textfiles.parse_toml("f", "".join(map(line.format, range(5))))) == 5
    with pytest.raises(InvalidValue, match=f"has more than {reason}"):
        textfiles.parse_toml("f", "".join(map(line.format, range(6))))


def test_json_limit_counts_keys_and_values_but_not_the_content_of_strings():
    content = {"a": ["\\", '"[,,{:', 1]}
    assert textfiles.parse_json("f", json.dumps(content), max_items=5) == content
    with pytest.raises(InvalidValue, match="has more than 4 keys and values"):
        textfiles.parse_json("f", json.dumps(content), max_items=4)


@pytest.mark.parametrize(
    ("parse", "text", "hint"),
    [
        (textfiles.parse_toml, "a = 1\nb =\xa02\nc = 3", "non-breaking"),
        (textfiles.parse_toml, "a = \u201cx\u201d", "straight quotes"),
        (textfiles.parse_toml, "a = 1\na = 2", "only once"),
        (textfiles.parse_json, '{"a":\xa01}', "non-breaking"),
        (textfiles.parse_json, "{\u201ca\u201d: 1}", "straight quotes"),
    ],
)
def test_syntax_error_names_its_likely_cause(parse, text, hint):
    with pytest.raises(InvalidValue, match=hint):
        parse("f", text)
