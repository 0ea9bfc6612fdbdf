"""The documented behaviour of every operator, on a plain single-process runner.

tests/integration/rdd/test_conformance.py runs the same tests on real executors.
"""

from collections.abc import Iterator

import pytest

from frameworks.rdd import SparkContext
from tests.kit.rdd.actions import ActionsContract
from tests.kit.rdd.elements import ElementsContract
from tests.kit.rdd.files import FilesContract
from tests.kit.rdd.numbers import SamplingContract, SortingContract, StatisticsContract
from tests.kit.rdd.pairs import PairsContract
from tests.kit.rdd.plain import PlainRunner
from tests.kit.rdd.sharing import SharingContract


@pytest.fixture
def sc() -> Iterator[SparkContext]:
    with SparkContext("local[2]", "tests", runner=PlainRunner()) as context:
        yield context


class TestElements(ElementsContract):
    pass


class TestActions(ActionsContract):
    pass


class TestPairs(PairsContract):
    pass


class TestSorting(SortingContract):
    pass


class TestSampling(SamplingContract):
    pass


class TestFigures(StatisticsContract):
    pass


class TestFiles(FilesContract):
    pass


class TestSharing(SharingContract):
    pass
