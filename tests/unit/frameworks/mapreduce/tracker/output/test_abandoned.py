"""Detection of output directories whose job never started and never will."""

from __future__ import annotations

from pathlib import Path

import pytest

from frameworks.mapreduce.tracker.output.abandoned import is_abandoned
from frameworks.mapreduce.tracker.output.committer import Owner
from frameworks.mapreduce.tracker.state.directory import StateDirectory, temporary_state_url
from frameworks.mapreduce.tracker.state.journal import Entry, Journal
from mesos_py.errors import Superseded

JOB = "job_1_0001"
OURS = "file:///ours"


def asked(state: str, ours: bool = False) -> bool:
    return is_abandoned(Owner(JOB, state), OURS, lambda _: ours, "asker")


def journal(place: StateDirectory, *owners: str) -> Journal:
    made, _ = Journal.take_over(place, "w")
    made.begin([])
    made.append([Entry(owner, b"{}") for owner in owners])
    return made


@pytest.fixture
def place(tmp_path: Path) -> StateDirectory:
    """Return the state directory of a single-job tracker."""
    return StateDirectory(temporary_state_url(str(tmp_path / "out"), JOB))


@pytest.mark.parametrize("ours", [True, False])
def test_output_directory_of_a_trackers_own_job_is_abandoned_only_if_the_job_is_unknown(
    tmp_path, ours
):
    state = f"file://{tmp_path}"
    assert is_abandoned(Owner(JOB, state), state, lambda job_id: ours, "x") == (not ours)


def test_output_directory_of_a_job_on_another_shared_tracker_is_not_abandoned(tmp_path):
    place = StateDirectory(str(tmp_path / "shared"))
    writer = journal(place)
    assert not asked(place.url)
    # The other tracker is not fenced.
    writer.append([Entry(JOB, b"{}")])
    assert not asked("")


def test_output_directory_of_a_started_job_is_not_abandoned_nor_its_tracker_fenced(place):
    writer = journal(place, JOB)
    assert not asked(place.url)
    writer.append([Entry(JOB, b"{}")])


def test_output_directory_of_an_unstarted_job_is_abandoned_and_its_tracker_fenced(place):
    writer = journal(place, "-")
    assert asked(place.url)
    with pytest.raises(Superseded):
        writer.append([Entry(JOB, b"{}")])
    assert asked(place.url)


def test_output_directory_of_a_job_without_tracker_state_is_abandoned(place):
    assert asked(place.url)
