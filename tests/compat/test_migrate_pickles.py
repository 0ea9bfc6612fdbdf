"""Pickles that name a former module path load with `frameworks.runtime.migrate`.

test_stored_formats.py reads the RDD files and MapReduce functions that each release wrote.
"""

import base64
import importlib
import importlib.util
import pickle

import pytest

from frameworks.mapreduce import functions
from frameworks.runtime import migrate
from mesos_py.base import address
from tests.compat.samples import FIXTURES

# Protocol 0 is text, so these are the pickles of `Address("host", 5050)` and of its module.
ADDRESS = b"cmesos_py.address\nAddress\n(Vhost\nI5050\ntR."
MODULE = b"ccloudpickle.cloudpickle\nsubimport\n(Vmesos_py.address\ntR."


def test_each_former_path_leads_to_a_module_and_is_not_reused():
    for former, current in migrate.MOVED.items():
        assert importlib.import_module(current).__name__ == current
        assert importlib.util.find_spec(former) is None, former


def test_rdd_file_of_the_first_release_needs_the_former_paths():
    data = (FIXTURES / "0.1.0/rdd/results/part-00000").read_bytes()
    with pytest.raises(ModuleNotFoundError, match=r"frameworks\.rdd\.approximate"):
        pickle.loads(data)
    assert 9.0 in migrate.loads(data)


def test_mapreduce_value_with_a_former_path_is_decoded():
    line = b"\\*" + base64.b64encode(ADDRESS)
    assert functions.decoded_value(line) == address.Address("host", 5050)


def test_module_that_a_pickled_function_uses_is_found_at_its_current_path():
    assert migrate.loads(MODULE) is address


def test_unknown_module_is_reported_by_its_name():
    with pytest.raises(ModuleNotFoundError, match=r"mesos_py\.absent"):
        migrate.loads(ADDRESS.replace(b"address", b"absent"))
