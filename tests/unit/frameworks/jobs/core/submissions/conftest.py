import pytest

from tests.kit.job_world.submissions import SubmissionWorld


@pytest.fixture
def world():
    return SubmissionWorld(2, 2)
