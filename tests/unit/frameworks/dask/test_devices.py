"""The arguments for devices and images, and the division of devices among workers."""

import dask
import pytest
from distributed import Security

from frameworks.dask import MesosCluster, settings
from frameworks.dask.sizing import Sizing
from frameworks.runtime.worker_devices import divide
from mesos_py.errors import InvalidValue, MesosPyError


def test_workers_get_their_share_beside_configured_resources():
    sizing = Sizing.of(cores=4, gpus=2, resources={"fpgas": 4})
    with dask.config.set({"distributed.worker.resources.slots": 3}):
        given = settings.worker_settings(sizing, {}, {}, Security())

    assert given["nanny"]["resources"] == {"GPU": 1, "fpgas": 2, "slots": 3}


@pytest.mark.parametrize(("visible", "shares"), [("0,1", ["0", "1"]), ("", ["2", "5"])])
def test_each_process_sees_only_its_own_gpus(visible, shares):
    environ = {"MESOS_PY_DEVICES_GPUS": "2,5", "CUDA_VISIBLE_DEVICES": visible}

    assert [each["CUDA_VISIBLE_DEVICES"] for each in divide({"gpus": 2}, 2, environ)] == shares


def test_worker_fails_on_an_agent_that_assigns_no_gpus():
    with pytest.raises(MesosPyError, match="assigned 0 of 1 GPUs"):
        divide({"gpus": 1}, 1, {})


@pytest.mark.parametrize(
    ("arguments", "field"),
    [
        ({"gpus": 0.5}, "gpus"),
        ({"cpus": 2, "processes": 2, "gpus": 1}, "processes"),
        ({"resources": {"GPU": 1}}, "resources"),
        ({"resources": "fpgas=1"}, "resources"),
        ({"mounts": ["/a:/b"]}, "mounts"),
        ({"image": "i", "mounts": ["/a"]}, "mounts"),
        ({"image": ""}, "image"),
    ],
)
def test_invalid_argument_is_refused_by_name(arguments, field):
    with pytest.raises(InvalidValue) as raised:
        MesosCluster(**arguments)
    assert raised.value.field == field
