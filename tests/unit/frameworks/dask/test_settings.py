import importlib.util
import json
import ssl

import dask
import pytest
from distributed import Security

import frameworks.dask
from frameworks.dask import MesosCluster, settings, worker
from frameworks.dask.sizing import Sizing
from mesos_py import InvalidValue, Resources


def worker_settings(sizing=None, options=None, env=None, security=None):
    arguments = sizing or Sizing.of(), options or {}, env or {}, security or Security()
    return json.loads(json.dumps(settings.worker_settings(*arguments)))


@pytest.mark.parametrize(
    ("cpus", "mem", "threads", "mem_mb"),
    [(1, 1024, 1, 1024), (0.5, "512", 1, 512), (2.5, "4GiB", 2, 4096), (1, "1GB", 1, 954)],
)
def test_worker_threads_and_memory_limit_follow_the_task_resources(cpus, mem, threads, mem_mb):
    sizing = Sizing.of(cpus, mem)
    nanny = worker_settings(sizing)["nanny"]
    assert sizing.task.resources == Resources.of(cpus=cpus, mem=mem_mb)
    assert nanny == {"nthreads": threads, "memory_limit": mem_mb * 2**20}


@pytest.mark.parametrize(
    ("arguments", "field"),
    [
        ({"cpus": 0}, "cpus"),
        ({"cpus": "2"}, "cpus"),
        ({"cpus": float("nan")}, "cpus"),
        ({"mem": 4}, "mem"),
        ({"mem": "lots"}, "mem"),
        ({"mem": 2e9}, "mem"),
        ({"mem": float("nan")}, "mem"),
        ({"memory": 4096}, "memory"),
        ({"memory": "1GB", "mem": 1024}, "memory"),
        ({"memory": "512MiB", "cores": 4}, "memory"),
        ({"cores": 1.5}, "cores"),
        ({"cores": 2, "cpus": 2}, "cores"),
        ({"cores": 2, "processes": 3}, "processes"),
        ({"processes": 0}, "processes"),
        ({"upload": [""]}, "upload"),
        ({"upload": [json]}, "upload"),
        ({"upload": json}, "upload"),
        ({"upload": ["a"], "upload_exclude": [1]}, "upload_exclude"),
        ({"upload_exclude": [".git"]}, "upload_exclude"),
        ({"scheduler_options": {"idle": 1}}, "scheduler_options['idle']"),
        ({"scheduler_options": {"interface": "lo"}, "host": "h"}, "scheduler_options['interface']"),
        ({"worker_options": {"config": "a=b"}}, "worker_options['config']"),
        ({"worker_options": {"kwargs": {}}}, "worker_options['kwargs']"),
        ({"worker_options": {"scheduler_port": 1}}, "worker_options['scheduler_port']"),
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
        config = worker_settings()["config"]
    assert config["array"] == {"chunk-size": "1MiB"}
    assert not {"scheduler", "hook", "dataframe"} & set(config)


def test_tls_settings_in_dask_config_are_used_on_a_cluster_without_security():
    given = {"distributed.comm.require-encryption": True, "distributed.comm.tls.ca-file": "ca.pem"}
    with dask.config.set(given):
        assert settings.choose_security(None, False).tls_ca_file == "ca.pem"


@pytest.mark.parametrize("options", [{"protocol": "tcp"}, {"contact_address": "tcp://head:8786"}])
def test_plaintext_scheduler_option_is_refused_unless_tls_is_off(options):
    with pytest.raises(InvalidValue, match="security=False"):
        settings.scheduler_settings(options, None, Security(require_encryption=True), private=False)
    found = settings.scheduler_settings(options, None, Security(), private=False)
    assert found.items() >= options.items()


def test_encryption_is_the_default_and_cannot_be_turned_off_on_a_secure_cluster():
    assert not settings.choose_security(False, False).require_encryption
    assert settings.choose_security(None, False).require_encryption
    assert settings.choose_security(None, True).require_encryption
    for weak in (False, Security()):
        with pytest.raises(InvalidValue, match="must require encryption"):
            settings.choose_security(weak, True)


def test_missing_dask_package_raises_with_an_install_hint(monkeypatch):
    monkeypatch.setattr(importlib.util, "find_spec", lambda name: None)
    with pytest.raises(ImportError, match=r"pip install 'mesos-py\[dask\]'"):
        _ = frameworks.dask.MesosCluster


@pytest.mark.parametrize(
    ("arguments", "processes", "threads", "worker_mb"),
    [
        ({}, 1, 1, 1024),
        ({"cpus": 4}, 1, 4, 4096),
        ({"cores": 4, "memory": "8GiB"}, 4, 1, 2048),
        ({"cores": 16, "memory": 2**33}, 4, 4, 2048),
        ({"cores": 6, "memory": "2 GiB", "processes": 2}, 2, 3, 1024),
    ],
)
def test_workers_divide_their_task_as_in_dask_jobqueue(arguments, processes, threads, worker_mb):
    sizing = Sizing.of(**arguments)
    assert worker_settings(sizing)["nanny"] == {
        "nthreads": threads,
        "memory_limit": worker_mb << 20,
    }
    assert len(set(sizing.worker_names("t"))) == processes
    assert [sizing.tasks_for("n", n) for n in (0, 1, processes + 1)] == [0, 1, 2]


def test_config_option_is_merged_with_the_other_worker_configuration():
    extra = {"distributed": {"worker": {"daemon": False}}, "array.chunk-size": "1MiB"}
    with dask.config.set({"distributed.worker.memory.spill": 0.5}):
        config = worker_settings(options={"config": extra})["config"]
    assert config["array"] == {"chunk-size": "1MiB"}
    assert config["distributed"]["worker"].keys() >= {"daemon", "memory", "http"}


def test_workers_get_the_tls_version_bounds():
    given = worker_settings(security=Security(tls_min_version=ssl.TLSVersion.TLSv1_3))["security"]
    assert Security(**given).tls_min_version == ssl.TLSVersion.TLSv1_3


def test_listen_address_is_accepted_with_a_warning():
    with pytest.warns(UserWarning, match="listen_address.* is ignored"):
        worker_settings(options={"listen_address": ":1"})


def test_schedulers_own_security_must_be_encrypted_only_on_a_secure_cluster():
    arguments = {"security": (own := Security())}, None, Security()
    assert settings.scheduler_settings(*arguments, private=False)["security"] is own
    with pytest.raises(InvalidValue, match="must require encryption"):
        settings.scheduler_settings(*arguments, private=True)


def test_uneven_division_of_cores_warns_unless_nthreads_is_set():
    sizing = Sizing.of(cores=3, processes=2)
    with pytest.warns(UserWarning, match="processes=2 does not divide 3 CPUs.*only 2 threads"):
        assert worker_settings(sizing)["nanny"]["nthreads"] == 1
    assert worker_settings(sizing, {"nthreads": 2})["nanny"]["nthreads"] == 2


def test_jobqueue_arguments_raise_a_type_error_that_names_their_replacements():
    with pytest.raises(TypeError, match=r"'queue' \(use role\), 'walltime' .*lifetime.*, 'typo'$"):
        MesosCluster("127.0.0.1:1", queue="short", walltime="1:00:00", typo=1)


def test_only_code_with_the_name_of_an_imported_module_counts_as_shadowed(tmp_path):
    for name in ("frameworks/a.py", "ssl.py", "json/data.json", "my_prices.py", "__main__.py"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    assert worker.shadowed_modules(tmp_path) == ["frameworks", "ssl"]
