"""Jobs, functions, Dask and Spark with fake devices, as host processes and in an image on runc."""

import json
import subprocess
import sys
from pathlib import Path

import pytest
from distributed import Client

from frameworks.jobs.cli.toml_output import as_toml
from tests.kit.agent import cgroup_host
from tests.kit.dask_clusters import dask_cluster, names, unrepeatable
from tests.kit.devices import FakeDevices, parse_probe, parse_probes
from tests.kit.futures import executor
from tests.kit.images import NEEDS, image_host
from tests.kit.job_files import assert_files_reach_image
from tests.kit.registry import Registry
from tests.kit.spark.commands import LIMIT_S, QUICK, spark
from tests.kit.waiting import until

pytestmark = [pytest.mark.needs(*NEEDS), pytest.mark.extended]

# The image borrows Python, Java and this project from the host.
_PATHS = (
    "/usr",
    sys.prefix,
    sys.base_prefix,
    Path(__file__).parents[3],
    *Path("/etc").glob("java*"),
)
HOST_PATHS = sorted(set(map(str, _PATHS)))
MOUNTS = [f"{each}:{each}:ro" for each in HOST_PATHS]
WHERE = "cat /in-image 2>/dev/null || true"

SPARK_JOB = """
import json, subprocess, sys, pyspark

def report(rows):
    import uploaded
    context = pyspark.BarrierTaskContext.get()
    found = {name: each.addresses for name, each in context.resources().items()}
    yield found | {"output": subprocess.getoutput(command)}

command = sys.argv[1]
reports = pyspark.SparkContext().parallelize(range(2), 2).barrier().mapPartitions(report).collect()
with open("result.json", "w") as file:
    json.dump(reports, file)
"""


@pytest.fixture
def gpus(tmp_path):
    return FakeDevices(tmp_path / "gpus", 4)


@pytest.fixture
def fpgas(tmp_path):
    devices = FakeDevices(tmp_path / "fpgas", 8, "fpgas", "example.com/fpga")
    # The first four have the same device numbers as the GPUs.
    spec = devices.spec()
    devices.write(spec | {"devices": [e for e in spec["devices"] if e["name"] in set("4567")]})
    return devices


@pytest.fixture
def host(tmp_path, lacking, gpus, fpgas):
    if (what := cgroup_host.missing_prerequisite()) is not None:
        lacking(what)
    try:
        with image_host(
            tmp_path,
            isolation="cgroups",
            image_host_paths=",".join(HOST_PATHS),
            devices=f"gpus={gpus.kind},fpgas={fpgas.kind}",
            cdi_spec_dirs=f"{gpus.spec_dir},{fpgas.spec_dir}",
        ) as made:
            yield made
    finally:
        cgroup_host.remove_all()


@pytest.fixture(params=["host", "image"])
def image(request, host):
    if request.param == "host":
        return None
    files = {"lib": Path("usr/lib"), "lib64": Path("usr/lib64"), "in-image": "in the image\n"}
    config = {
        "Env": [f"PATH={sys.prefix}/bin:/usr/bin:/bin"],
        "WorkingDir": "/tmp",
        "User": "nobody",
    }
    return host.registry.push("python", files=files, config=config)


def apply(cluster, **fields):
    (cluster.directory / "job.toml").write_text(as_toml({"name": "work", "type": "batch"} | fields))
    return cluster.cli("job", "apply", "--wait", "job.toml")


def test_members_of_a_gang_job_open_only_their_own_devices(host, image, gpus, fpgas):
    fields = {"gang": True, "instances": 2, "gpus": 2, "resources": {"fpgas": 1}}
    ended = apply(host.cluster, command=gpus.probe, **fields, **({"image": image} if image else {}))
    assert ended.code == 0, ended

    probes = parse_probes(host.cluster.cli("job", "logs", "work").out.decode())
    assert sorted(each.usable for each in probes) == [(0, 1), (2, 3)]
    assert [each.names.count(fpgas.kind) for each in probes] == [1, 1]


def test_job_pulls_a_private_image_and_no_view_or_log_shows_the_login(tmp_path):
    with Registry({"ann": "hunter2"}) as registry, image_host(tmp_path) as host:
        cluster, login = host.cluster, registry.credentials("ann")
        job = {"image": registry.push("private"), "command": ["env"]}
        job["docker"] = {"parameters": ["env=log.level=info"]}
        (tmp_path / "login.json").write_bytes(login)
        ended = apply(cluster, **job, registry_config="login.json")
        assert ended.code == 0, ended

        views = [("job", each, "work") for each in ("status", "history", "export", "logs")]
        results = [cluster.cli(*each) for each in views]
        assert not any(each.code for each in results)
        logs = [each.read_text() for each in tmp_path.glob("*.log")]
        text = repr([[each.out for each in results], cluster.operator.tasks(), logs])
        assert logs
        assert "log.level=info" in text
        assert json.loads(login)["auths"][registry.address]["auth"] not in text
        assert apply(cluster, **job, containerizer="runc").code == 1


def test_cluster_executor_calls_get_their_gpus_and_uploads(host, image, gpus, tmp_path):
    (tmp_path / "uploaded.py").touch()
    options = {"image": image, "mounts": MOUNTS} if image else {}
    with executor(host.cluster, upload=tmp_path / "uploaded.py", **options) as pool:
        view = pool.options(gpus=2)
        probe, where = view.map(subprocess.getoutput, [gpus.probe, WHERE], timeout=LIMIT_S)
        assert len(parse_probe(probe).usable) == 2
        assert where == ("in the image" if image else "")
        view.submit(exec, "import uploaded").result(LIMIT_S)
    until(lambda: not host.cluster.used())


def test_dask_workers_divide_their_tasks_devices_and_hand_over_data(host, image, gpus, tmp_path):
    (tmp_path / "uploaded.py").touch()
    options = {"image": image, "mounts": MOUNTS} if image else {}
    options |= {
        "cores": 2,
        "gpus": 2,
        "resources": {"fpgas": 2},
        "upload": tmp_path / "uploaded.py",
    }
    with dask_cluster(host.cluster, n_workers=4, **options) as cluster, Client(cluster) as client:
        cluster.wait_for_workers(4, LIMIT_S)

        def outputs(command):
            wanted = {"resources": {"GPU": 1, "fpgas": 1}, "pure": False}
            return [
                client.submit(subprocess.getoutput, command, workers=[name], **wanted).result(
                    LIMIT_S
                )
                for name in names(cluster)
            ]

        probes = map(parse_probe, outputs(gpus.probe))
        assert sorted(each.usable[int(each.cuda)] for each in probes) == [0, 1, 2, 3]
        assert sorted(outputs("echo $MESOS_PY_DEVICES_FPGAS")) == list("4567")
        assert set(outputs(WHERE)) == {"in the image" if image else ""}
        client.run(exec, "import uploaded")

        future, value = unrepeatable(client, "dask-worker-1-0")
        cluster.sync(cluster.scale_down, ["dask-worker-1"])
        until(lambda: len(names(cluster)) == 2)
        assert future.result(LIMIT_S) == value


@pytest.mark.needs("java")
def test_spark_tasks_get_the_addresses_of_their_workers_devices(host, image, gpus, tmp_path):
    (tmp_path / "job.py").write_text(SPARK_JOB)
    (tmp_path / "uploaded.py").touch()
    options = [*QUICK, "--num-executors=2", "--executor-gpus=1", "--upload=uploaded.py"]
    for name in ("task.resource.gpu", "task.resource.fpgas", "executor.resource.fpgas"):
        options.append(f"-cspark.{name}.amount=1")
    if image:
        volumes = ",".join([*MOUNTS, "/scratch"])
        options += [f"--image={image}", f"-cspark.mesos.executor.docker.volumes={volumes}"]
    with spark(host.cluster, "submit", *options, "job.py", f"{gpus.probe}; {WHERE}") as submit:
        assert submit.wait() == 0, submit.output[-4000:]

    reports = json.loads((tmp_path / "result.json").read_text())
    assert sorted(parse_probe(each["output"]).usable for each in reports) == [(0,), (1,)]
    assert sorted(each["gpu"] + each["fpgas"] for each in reports) == [["0", "4"], ["0", "5"]]
    assert {"in the image" in each["output"] for each in reports} == {bool(image)}


def test_job_files_appear_in_the_sandbox_and_at_absolute_paths(tmp_path):
    with image_host(tmp_path) as host:
        image = host.registry.push("files", config={"WorkingDir": "/tmp", "User": "nobody"})
        assert_files_reach_image(host.cluster, image)
