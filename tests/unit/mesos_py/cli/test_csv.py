"""CSV output for spreadsheets."""

import csv

import pytest

from mesos_py.cli.output import show_csv


def cells(capsys, text):
    show_csv([{"name": text, "hours": 1.5}], ["name", "hours"])
    return list(csv.reader(capsys.readouterr().out.splitlines(), quoting=csv.QUOTE_NONNUMERIC))[1]


@pytest.mark.parametrize(
    "text", ["=1+1", "+a", "-a", "@a", " =a", "007", "1/2", "TRUE", "mar-1", "'a"]
)
def test_csv_prefixes_text_that_a_spreadsheet_would_convert(capsys, text):
    assert cells(capsys, text) == [f"'{text}", 1.5]


@pytest.mark.parametrize("text", ["*", "ads/web", "marketing", 'a,"b"'])
def test_csv_leaves_plain_text_unchanged(capsys, text):
    assert cells(capsys, text) == [text, 1.5]
