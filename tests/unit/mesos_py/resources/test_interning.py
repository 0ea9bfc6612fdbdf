"""Interned resources compute what plain ones do."""

import copy
import pickle
import random

import pytest

from mesos_py.errors import MesosPyError
from mesos_py.resources import Resources, vector


def interned(plain):
    return Resources.from_proto("resources", plain.to_proto())


def outcome(operation, left, right):
    try:
        return operation(left, right)
    except MesosPyError as error:
        return error.message


@pytest.mark.parametrize("limit", [3, 4096])
def test_interned_resource_arithmetic_matches_plain_values(monkeypatch, limit):
    monkeypatch.setattr(vector, "_MAX_INTERNED", limit)
    texts = ["cpus:1", "cpus:1;mem:2", "mem:2;cpus:1", "ports:[1-3]", "ports:[2-2]", "k:{a,b}"]
    pairs = [(plain, interned(plain)) for plain in map(Resources.parse, texts)]
    rng = random.Random(limit)
    for _ in range(3000):
        (a, shared_a), (b, shared_b) = rng.choice(pairs), rng.choice(pairs[:12])
        operation = rng.choice([Resources.__add__, Resources.__sub__])
        expected, found = outcome(operation, a, b), outcome(operation, shared_a, shared_b)
        assert (found, str(found)) == (expected, str(expected))
        if isinstance(found, Resources):
            pairs.append((expected, found))


def test_equal_interned_results_are_the_same_object():
    one, two = interned(Resources.of(cpus=1)), interned(Resources.of(cpus=2))
    assert one + one is two + two - one - one
    assert two - two is vector.EMPTY


def test_intern_tables_are_bounded():
    one = value = interned(Resources.of(cpus=1))
    for _ in range(2 * vector._MAX_INTERNED):
        value += one
    assert max(len(vector._by_value), len(vector._sums)) <= vector._MAX_INTERNED
    assert value.scalar("cpus") == 2 * vector._MAX_INTERNED + 1


@pytest.mark.parametrize("clone", [copy.copy, lambda value: pickle.loads(pickle.dumps(value))])
def test_copied_or_unpickled_resources_support_arithmetic(clone):
    one = interned(Resources.of(cpus=1))
    assert clone(one) + one == one + clone(one) == Resources.of(cpus=2)
    assert not clone(one) - one
