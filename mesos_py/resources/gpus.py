"""GPU models, and requests for GPUs such as "2", "a100:2" or "1g.10gb:1".

A model selects agents, through their attribute `gpu_model`; see `mesos_py.model.gpu_models` for
agents with several models. A Multi-Instance GPU (MIG) profile selects a resource of its own, so
that no slice is counted as a whole GPU.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Final, NamedTuple

from mesos_py.errors import InvalidValue

MODEL_ATTRIBUTE: Final = "gpu_model"
_MIG_PREFIX: Final = "mig_"
# The resource of the slices whose profile is unknown, which the request "mig:N" selects.
UNKNOWN_SLICES: Final = "mig_slices"
_MAX_COUNT: Final = 1_000_000
_PROFILE: Final = re.compile(r"(\d+c\.)?\d+g\.\d+gb([.+-][a-z.]+)?")
_REQUEST: Final = re.compile(r"(?:([a-z0-9][a-z0-9_.+ -]{0,49}):)?([0-9]{1,9})")
_BEFORE_NUMBER: Final = re.compile(r"(?<=rtx)-(?=[0-9]+\b)")
_BRANDS: Final = ("nvidia", "geforce", "tesla")


class GpuRequest(NamedTuple):
    """A number of GPUs or slices. An empty `model` accepts every model."""

    number: int = 0
    model: str = ""
    resource: str = "gpus"


def parse_gpus(field: str, value: object) -> GpuRequest:
    """Parse an integer, or text of the form [MODEL:]COUNT. Raises InvalidValue."""
    match = _REQUEST.fullmatch(str(value).strip().lower())
    if match is None or int(match[2]) > _MAX_COUNT:
        raise InvalidValue(field, value, "must be a whole number, or MODEL:NUMBER such as a100:2")
    model, count = match[1] or "", int(match[2])
    if not (model and count):
        return GpuRequest(count)
    if is_profile(model):
        return GpuRequest(count, resource=slice_resource(model))
    return GpuRequest(count, model_name([model]))


def is_profile(model: str) -> bool:
    """Return whether the MODEL of a request names MIG slices."""
    return model == "mig" or bool(_PROFILE.fullmatch(model))


def is_gpu(resource: str) -> bool:
    """Return whether a resource counts whole GPUs or slices."""
    return resource == "gpus" or resource.startswith(_MIG_PREFIX)


def count_gpus(amounts: Mapping[str, float]) -> float:
    """Return the sum of the whole GPUs and slices among scalar resources."""
    return sum(amount for name, amount in amounts.items() if is_gpu(name))


def slice_resource(name: str) -> str:
    """Return the resource for a slice's name, such as mig_1g_5gb for "A100 MIG 1g.5gb"."""
    profile = _PROFILE.search(name)
    return (
        _MIG_PREFIX + re.sub(r"\W", "_", profile[0].replace("-", ".no"))
        if profile
        else UNKNOWN_SLICES
    )


def profile_of(resource: str) -> str:
    """Return the name by which to request the slices of a resource, or "" for whole GPUs."""
    if resource == UNKNOWN_SLICES:
        return "mig"
    return resource.partition(_MIG_PREFIX)[2].replace("_", ".")


def model_name(products: Iterable[str]) -> str:
    """Return the `gpu_model` of an agent with these products, such as "a100-sxm4-80gb+t4"."""
    return "+".join(sorted({"-".join(_parts(each)) for each in products}))


def device_model(product: str, *, is_slice: bool) -> str:
    """Return the model of one unit of `gpus`."""
    # A slice that still counts as a GPU must not be selected by the name of the whole GPU.
    return "mig" if is_slice else model_name([product])


def is_mixed(attribute: str) -> bool:
    """Return whether an agent with this `gpu_model` has several models."""
    return "+" in attribute


def includes_model(attribute: str, model: str) -> bool:
    """Return whether any GPU of an agent with this `gpu_model` is of the requested model."""
    return any(has_model(each, model) for each in attribute.split("+"))


@lru_cache(maxsize=256)
def has_model(attribute: str, model: str) -> bool:
    """Return whether all GPUs of an agent with this `gpu_model` are of the requested model.

    Every part of the request must be a part of the name, or several adjacent parts joined. So
    "a100", "a100-80gb" and "a100sxm4" select "a100-sxm4-80gb", but "a10" does not. A bare number
    belongs to the series before it, so "rtx-6000" does not select "rtx-pro-6000".
    """
    wanted = set(_parts(_BEFORE_NUMBER.sub("", "-".join(_parts(model)))))
    return all(wanted <= _runs(_parts(each)[:16]) for each in attribute.split("+"))


def _parts(name: str) -> list[str]:
    parts: list[str] = re.findall(r"[a-z0-9]+", name.lower())
    return [each for each in parts if each not in _BRANDS] or parts


def _runs(parts: list[str]) -> set[str]:
    return {"".join(parts[start:end]) for end in range(len(parts) + 1) for start in range(end)}
