"""Resolution of names, ids and partial ids to objects."""

import pytest

from mesos_py.cli.names import Named, resolve, short_ids, tail
from mesos_py.errors import Conflict, NotFound

THINGS = [
    Named("aaaa-0000", "web", "old"),
    Named("aaaa-0001", "batch"),
    Named("bbbb-0001", "web2"),
    Named("bbbb-0002", "aaaa-0001"),
]


def meant(text: str) -> str:
    return resolve("framework", text, THINGS, lambda each: each).id


@pytest.mark.parametrize(
    ("text", "full"),
    [
        ("aaaa-0000", "aaaa-0000"),
        ("web", "aaaa-0000"),
        ("0002", "bbbb-0002"),
        ("bbbb-0002", "bbbb-0002"),
    ],
)
def test_name_lookup_accepts_an_id_a_name_or_an_id_suffix(text, full):
    assert meant(text) == full


def test_exact_id_takes_precedence_over_an_equal_name():
    assert meant("aaaa-0001") == "aaaa-0001"


def test_name_takes_precedence_over_an_id_prefix():
    things = [Named("web-1", "x"), Named("y", "web")]
    assert resolve("task", "web", things, lambda each: each).id == "y"


def test_unique_id_prefix_resolves():
    things = [Named("run-abc", ""), Named("run-xyz", "")]
    assert resolve("task", "run-x", things, lambda each: each).id == "run-xyz"


def test_ambiguous_prefix_raises_and_lists_the_matches():
    with pytest.raises(Conflict) as caught:
        meant("aaaa-")
    assert str(caught.value) == "framework 'aaaa-' has 2 matches: aaaa-0000 (old), aaaa-0001"


def test_suffix_shared_by_two_ids_is_ambiguous():
    with pytest.raises(Conflict, match="aaaa-0001, bbbb-0001"):
        meant("0001")


def test_ambiguity_error_truncates_a_long_list_of_matches():
    things = [Named(f"t{n}", "x") for n in range(100)]
    with pytest.raises(Conflict, match=r"and 92 more$"):
        resolve("task", "x", things, lambda each: each)


@pytest.mark.parametrize("text", ["zzz", ""])
def test_unknown_or_empty_name_raises_not_found(text):
    with pytest.raises(NotFound, match="framework"):
        meant(text)


def test_ids_are_shortened_only_if_the_suffix_is_unique():
    assert short_ids(["a-S0", "b-S0", "b-S1"]) == {"a-S0": "a-S0", "b-S0": "b-S0", "b-S1": "S1"}


def test_short_form_of_an_id_without_a_dash_is_the_whole_id():
    assert tail("x") == "x"
