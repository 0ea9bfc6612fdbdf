"""The mutations of the allocator, and the tool that applies them."""

from pathlib import Path

import pytest

from tools.mutants import scheduler
from tools.mutants.scheduler_mutations import MUTATIONS, Mutation

ROOT = Path(__file__).parents[3]


@pytest.mark.parametrize("mutation", MUTATIONS, ids=lambda each: each.name)
def test_mutation_matches_the_allocator_once_and_gives_valid_python(mutation):
    source = (ROOT / mutation.path).read_text()

    mutated = mutation.apply(source)

    assert mutated != source
    compile(mutated, mutation.path, "exec")


@pytest.mark.parametrize("test", sorted({each.test for each in MUTATIONS if each.test}))
def test_mutation_names_a_test_that_exists(test):
    path, name = test.split("::")

    assert f"def {name}(" in (ROOT / path).read_text()


@pytest.mark.parametrize(("source", "count"), [("b = 1", 0), ("a = a", 2)])
def test_mutation_that_does_not_match_once_is_an_error(source, count):
    with pytest.raises(ValueError, match=f"'typo': 'a' occurs {count} times in master/allocator/x"):
        Mutation("typo", "x.py", "a", "c").apply(source)


def test_verdict_names_the_rule_and_the_seed():
    assert scheduler.read_verdict(1, "FAILED kills-stop: 7\n") == "kills-stop on seed 7"
    assert scheduler.read_verdict(0, "0 of 9 seeds failed\n") == ""


@pytest.mark.parametrize("output", ["FAILED error: 7\n", "ImportError: no module\n"])
def test_exception_in_a_mutant_is_no_verdict(output):
    with pytest.raises(scheduler.NoVerdict):
        scheduler.read_verdict(1, output)


def test_verdict_of_pytest_names_the_failed_test():
    assert scheduler.read_test_verdict(1, "FAILED a/test_b.py::test_c[1] - assert 0\n") == "test_c"
    assert scheduler.read_test_verdict(0, "1 passed\n") == ""


def test_test_that_pytest_cannot_collect_is_no_verdict():
    with pytest.raises(scheduler.NoVerdict):
        scheduler.read_test_verdict(4, "ERROR: not found: a/test_b.py::test_c\n")


def test_name_that_matches_no_mutation_is_refused(capsys):
    with pytest.raises(SystemExit):
        scheduler.main(["booking", "typo"])

    assert "no mutation matches 'typo'" in capsys.readouterr().err
