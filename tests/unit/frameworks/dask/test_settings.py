import importlib.util

import dask
import pytest
from distributed import Security

import frameworks.dask
from frameworks.dask import MesosCluster, settings
from mesos_py import InvalidValue, Resources


@pytest.mark.parametrize(
    ("cpus", "mem", "threads", "mem_mb"),
    [(1, 1024, 1, 1024), (0.5, "512", 1, 512), (2.5, "4GiB", 2, 4096), (1, "1GB", 1, 954)],
)
def test_worker_threads_and_memory_limit_follow_the_task_resources(cpus, mem, threads, mem_mb):
    size = settings.worker_size(cpus, mem)
    nanny = settings.worker_settings(size, {}, Security(), private=False)["nanny"]
    assert size.resources == Resources.of(cpus=cpus, mem=mem_mb)
    assert nanny == {"nthreads": threads, "memory_limit": mem_mb * 2**20}


@pytest.mark.parametrize(
    ("arguments", "field"),
    [
        ({"cpus": 0}, "cpus"),
        ({"cpus": "2"}, "cpus"),
        ({"cpus": float("nan")}, "cpus"),
        ({"mem": 4}, "mem"),
        ({"mem": "lots"}, "mem"),
        ({"mem": None}, "mem"),
        ({"n_workers": -1}, "n_workers"),
        ({"n_workers": 1.5}, "n_workers"),
        ({"n_workers": 2001}, "n_workers"),
        ({"security": "yes"}, "security"),
        ({"worker_options": {"memory_limit": 1}}, "worker_options['memory_limit']"),
        ({"worker_options": {"threads": 1}}, "worker_options['threads']"),
        ({"worker_options": {"plugins": [object()]}}, "worker_options['plugins']"),
        ({"worker_options": {"preload": "x" * 2**17}}, "worker_options and dask.config"),
    ],
)
def test_invalid_dask_arguments_are_named_before_anything_starts(arguments, field):
    with pytest.raises(InvalidValue) as caught:
        MesosCluster("127.0.0.1:1", **arguments)
    assert caught.value.field == field


def test_only_changed_and_portable_configuration_reaches_workers():
    changes = {"array.chunk-size": "1MiB", "scheduler": "dask.distributed", "hook": object()}
    with dask.config.set(changes):
        size = settings.worker_size(1, 1024)
        config = settings.worker_settings(size, {}, Security(), private=False)["config"]
    assert config["array"] == {"chunk-size": "1MiB"}
    assert not {"scheduler", "hook", "dataframe"} & set(config)


def test_encryption_cannot_be_turned_off_on_a_secure_cluster():
    assert not settings.choose_security(None, False).require_encryption
    assert settings.choose_security(None, True).require_encryption
    for weak in (False, Security()):
        with pytest.raises(InvalidValue, match="must require encryption"):
            settings.choose_security(weak, True)


def test_missing_dask_package_raises_with_an_install_hint(monkeypatch):
    monkeypatch.setattr(importlib.util, "find_spec", lambda name: None)
    with pytest.raises(ImportError, match=r"pip install 'mesos-py\[dask\]'"):
        _ = frameworks.dask.MesosCluster
