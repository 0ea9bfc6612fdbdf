"""The fixture that PSI/J's tests expect. Its source distribution has only the test files."""

from typing import NamedTuple

import pytest


class ExecutorTestParams(NamedTuple):
    executor: str
    launcher: str


@pytest.fixture(params=["single", "multiple", "srun"])
def execparams(request):
    return ExecutorTestParams("slurm", request.param)
