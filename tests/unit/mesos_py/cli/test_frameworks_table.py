"""The columns of `mesos-py frameworks`."""

import pytest

from mesos_py.cli.commands.cluster.frameworks import columns


@pytest.mark.parametrize("resource", ["cpus", "gpus"])
def test_gpu_column_appears_only_if_a_framework_holds_gpus(resource):
    row = {"id": "f", "standbys": [], "allocated": {resource: 2.0}}
    titles = [column.title for column in columns([row], 0)]
    assert ("GPUS" in titles) == (resource == "gpus")
