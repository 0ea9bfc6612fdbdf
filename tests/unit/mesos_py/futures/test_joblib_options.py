"""The joblib back end applies each option, or says that it cannot."""

from unittest.mock import create_autospec

import joblib
import pytest

from mesos_py import InvalidValue
from mesos_py.futures import ClusterExecutor, register_joblib


@pytest.fixture(autouse=True)
def created(monkeypatch):
    mock = create_autospec(ClusterExecutor)
    monkeypatch.setattr("mesos_py.futures.joblib_backend.ClusterExecutor", mock)
    monkeypatch.setitem(joblib.parallel.BACKENDS, "mesos", None)
    register_joblib()
    return mock


@pytest.mark.skipif(joblib.__version__.startswith("1.4."), reason="Parallel takes no such options")
def test_options_of_a_loop_apply_to_that_loop_only(created):
    with joblib.parallel_config("mesos", n_jobs=3, mem=300):
        for options in ({"gpus": 1}, {}, {}):
            joblib.Parallel(**options)([])
    assert [each.kwargs for each in created.call_args_list] == [
        {"mem": 300, "gpus": 1},
        {"mem": 300},
    ]


def test_inner_max_num_threads_sets_the_variables_but_not_of_an_existing_executor(created):
    with joblib.parallel_config("mesos", inner_max_num_threads=3, env={"A": "b"}):
        joblib.Parallel(2)([])
    assert created.call_args.kwargs["env"].items() >= {("A", "b"), ("MKL_NUM_THREADS", "3")}
    register_joblib(created())
    with joblib.parallel_config("mesos", inner_max_num_threads=3):
        with pytest.raises(InvalidValue, match="inner_max_num_threads: 3"):
            joblib.Parallel(2)([])


@pytest.mark.parametrize(
    ("options", "expected"),
    [({"mmap_mode": "r+"}, "ignores mmap_mode"), ({"n_jobs": 1, "gpus": 1}, "ignores gpus")],
)
def test_option_without_an_effect_causes_a_warning(options, expected):
    with joblib.parallel_config("mesos", **options), pytest.warns(UserWarning, match=expected):
        joblib.Parallel()([])


def test_zero_jobs_is_a_value_error():
    with pytest.raises(ValueError, match="n_jobs"):
        joblib.Parallel(0, backend="mesos")([])
