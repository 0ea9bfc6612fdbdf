import json
import os

import pytest

from frameworks.rdd import submission
from mesos_py.errors import InvalidValue


def test_submitted_properties_round_trip_through_the_environment():
    env = submission.environment({"HOME": "/h"}, {"spark.app.name": "n"})
    assert env["HOME"] == "/h"
    assert "PYTHONPATH" not in env
    assert submission.defaults(env) == {"spark.app.name": "n"}
    assert submission.defaults({}) == {}


@pytest.mark.parametrize("text", ["{", "[]", '{"a": 1}', "3"])
def test_malformed_rdd_conf_environment_variable_is_rejected(text):
    with pytest.raises(InvalidValue, match=submission.CONF_VARIABLE):
        submission.defaults({submission.CONF_VARIABLE: text})


def test_py_files_are_prepended_to_pythonpath(tmp_path):
    files = [str(tmp_path / "one.py"), str(tmp_path / "two.py"), str(tmp_path / "more.zip")]
    env = submission.environment({"PYTHONPATH": "/had"}, {}, files)
    assert env["PYTHONPATH"].split(os.pathsep) == [str(tmp_path), files[2], "/had"]
    assert json.loads(env[submission.CONF_VARIABLE]) == {}
