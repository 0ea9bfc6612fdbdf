"""The incremental solver on a machine where Numba has nowhere to cache it."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.long

PROGRAM = """
import numpy
from numba.core import caching

# What Numba finds if none of its directories is writable.
caching.CacheImpl._locator_classes = []
from frameworks.flow.solvers import kernel, warmup

warmup._fill_cache()
assert not kernel.repair.signatures, "compiled for a cache that does not exist"
heap = numpy.zeros((1, 2), numpy.int64)
kernel._push(heap, 0, 5, 7)
assert heap.tolist() == [[5, 7]]
"""


def test_incremental_solver_compiles_without_a_numba_cache():
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
