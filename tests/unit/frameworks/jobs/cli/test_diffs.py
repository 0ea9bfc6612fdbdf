"""Lists of tables and multi-line text in diffs and exported files."""

import tomllib

from hypothesis import given
from hypothesis import strategies as st

from frameworks.jobs.cli import diffs
from frameworks.jobs.cli.toml_output import as_toml
from frameworks.jobs.core.spec.spellings import clean

TEXT = st.text("a'\"\\\n\r\t\x1b é")
TABLES = st.lists(st.dictionaries(st.sampled_from(["name", "text"]), TEXT | st.lists(TEXT)))


def lines(field, old, new):
    return list(diffs.lines([{"field": field, "old": old, "new": new}]))


def test_changed_line_of_a_long_text_is_a_short_unified_diff():
    text = "".join(f"{n}\n" for n in range(100))
    old, new = ([{"path": "a.cfg", "text": each}] for each in (text, text.replace("50", "x")))
    hunk = ["@@ -49,5 +49,5 @@", " 48", " 49", "-50", "+x", " 51", " 52"]
    assert lines("templates", old, new) == ["~ templates[a.cfg].text", *(f"    {e}" for e in hunk)]


def test_tables_are_compared_by_name():
    old, new = [{"name": "b", "env": {"N": "1"}}], [{"name": "a"}, {"name": "b", "env": {"N": "2"}}]
    assert lines("setup", old, new) == [
        '- setup[b].env.N = "1"',
        '+ setup[b].env.N = "2"',
        '+ setup[a] = { name = "a" }',
        "~ order of setup: a, b",
    ]


@given(TABLES, TABLES)
def test_every_change_is_shown_in_printable_lines(old, new):
    found = lines("setup", old, new)
    assert bool(found) == (old != new)
    assert "".join(found).isprintable()


@given(TEXT, TABLES)
def test_exported_tables_and_text_parse_to_the_same_job(text, tables):
    job = {"name": "a", "type": "batch", "setup": tables, "command": text, "env": {"A": text}}
    assert tomllib.loads(as_toml(job)) == job
    assert tomllib.loads(as_toml(job, listed=True)) == {"job": [job]}


def test_export_writes_a_template_as_a_section_with_literal_text():
    job = {"name": "a", "type": "batch", "templates": [{"text": 'a "b"\n\\d\n'}]}
    assert as_toml(job).endswith("\n[[templates]]\ntext = '''\na \"b\"\n\\d\n'''\n")


def test_single_entry_and_its_numbers_are_converted():
    typed = {"sidecars": {"command": ["sleep", 1], "env": {"N": 2}}, "files": "a"}
    wanted = {"sidecars": [{"command": ["sleep", "1"], "env": {"N": "2"}}], "files": ["a"]}
    assert clean(typed) == (wanted, [])
