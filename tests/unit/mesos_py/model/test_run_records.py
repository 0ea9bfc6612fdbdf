"""The table of a sweep's results."""

import csv
import io

from mesos_py.model.run_records import table_of


def test_table_keeps_each_value_as_text_and_lets_no_formula_run():
    plain = ["0.10", "-1e-4", "+3", 'a,"b"\nc', "é"]
    formulas = ["=1+1", "@A1", "-2+3", " =A1"]
    indices = [
        {"index": index, "state": "failed", "parameters": {"v": value}}
        for index, value in enumerate(plain + formulas)
    ]
    rows = list(
        csv.DictReader(
            io.StringIO(table_of({"grid": {"v": []}, "indices": indices}, {1}.__contains__))
        )
    )
    assert [each["v"] for each in rows] == plain + [f"'{each}" for each in formulas]
    assert rows[1] == {"index": "1", "v": "-1e-4", "state": "failed", "folder": "1"}
    assert rows[0]["folder"] == ""
