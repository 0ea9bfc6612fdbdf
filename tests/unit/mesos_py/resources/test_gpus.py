"""GPU models and requests, and how the entry points translate them."""

from types import SimpleNamespace

import pytest

from frameworks.dask.sizing import Sizing as DaskSizing
from frameworks.flow.core.sizing import resolved
from frameworks.spark.core.settings import Sizing as SparkSizing
from mesos_py.errors import InvalidValue
from mesos_py.futures.settings import CallOptions
from mesos_py.resources import Resources, gpus
from mesos_py.v1 import types_pb2 as pb


@pytest.mark.parametrize(
    ("products", "selecting", "other"),
    [
        (["NVIDIA A100-SXM4-80GB"], ["a100", "A100_80GB", "nvidia a100"], ["a10", "a100-40gb"]),
        (["NVIDIA GeForce RTX 3090"], ["3090", "rtx3090", "rtx-3090"], ["rtx4090", "nvidia"]),
        (["NVIDIA RTX PRO 6000 Blackwell"], ["rtx-pro-6000", "pro6000"], ["rtx-6000", "rtx6000"]),
        (["NVIDIA RTX 6000 Ada Generation"], ["rtx-6000", "rtx-6000-ada"], ["rtx-pro-6000"]),
        (["NVIDIA L40S"], ["l40s"], ["l4", "l40"]),
        (["NVIDIA A100-PCIE-40GB", "NVIDIA A100 80GB PCIe"], ["a100"], ["a100-80gb"]),
    ],
)
def test_request_selects_a_product_by_whole_parts_of_its_name(products, selecting, other):
    name = gpus.model_name(products)
    models = {each: gpus.parse_gpus("gpus", f"{each}:1").model for each in selecting + other}
    assert [each for each, model in models.items() if gpus.has_model(name, model)] == selecting


def test_each_mig_profile_has_its_own_resource_which_its_listed_name_requests():
    profiles = "1g.10gb", "1g.10gb+me", "1g.10gb-me", "1c.3g.40gb", "3g.40gb", "mig"
    resources = [gpus.slice_resource(f"NVIDIA H100 80GB HBM3 MIG {each}") for each in profiles]
    assert len(set(resources)) == len(profiles)
    for names in (profiles, map(gpus.profile_of, resources)):
        assert [gpus.parse_gpus("gpus", f"{each}:1").resource for each in names] == resources


@pytest.mark.parametrize(
    ("given", "model", "resource"), [("A100", "a100", "gpus"), ("1g.5gb", "", "mig_1g_5gb")]
)
def test_workers_of_every_engine_request_the_model_or_the_slices(given, model, resource):
    conf = {"spark.executor.resource.gpu.amount": "2", "spark.mesos_py.gpuModel": given}
    for size in (
        CallOptions().updated(gpus=f"{given}:2").size,
        DaskSizing.of(gpus=f"{given}:2").task,
        SparkSizing.of(conf).task_size(1024),
    ):
        assert size.gpu_request.model == model
        assert size.resources.only(gpus.is_gpu) == Resources({resource: 2000})


def test_flow_job_gets_the_hosts_of_its_model_and_a_default_size():
    total, agents = Resources.of(cpus=8, mem=8192, gpus=2), []
    for name in ("a100", "t4"):
        model = {"name": "gpu_model", "type": "TEXT", "text": {"value": name}}
        info = pb.AgentInfo(attributes=[model], resources=total.to_proto())
        agents.append(SimpleNamespace(hostname=name, info=info))
    assert resolved({"gpus": "t4:1"}, agents) == {
        "cpus": 2,
        "mem": 2048,
        "gpus": 1,
        "hosts": ["t4"],
    }
    with pytest.raises(InvalidValue, match="gpus: 't4:1'"):
        resolved({"gpus": "t4:1", "hosts": ["a100"]}, agents)
