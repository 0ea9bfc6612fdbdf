"""A program that tests a GPU through CUDA's driver API, and so needs no toolkit.

With a number of seconds as its argument, the program is the task of `doctor --gpus`. Its source is
then passed to the agent's `python3`, which may be as old as 3.7 and has no packages. With a JSON
list of the arguments of `why_unusable`, the program is the agent's quick test of a suspect GPU.
With "start", the program prints the result of cuInit, or nothing if the host has no CUDA.
"""

from __future__ import annotations

import contextlib
import ctypes
import json
import os
import sys
import time
import uuid
from ctypes import byref

_BYTES = 256 << 20
_PATTERN = 0x5A
_KERNEL = b".version 6.0\n.target sm_50\n.address_size 64\n.visible .entry idle() { ret; }\n"


class _CudaError(OSError):
    """A call has failed, as opposed to the library being absent."""


def _call(name: str, *args: object) -> None:
    code = getattr(ctypes.CDLL("libcuda.so.1"), name)(*args)
    if code:
        raise _CudaError(f"{name} returned CUDA error {code}")


def _count() -> int:
    count = ctypes.c_int()
    _call("cuInit", 0)
    _call("cuDeviceGetCount", byref(count))
    return count.value


def _count_reachable() -> int:
    """Count the GPUs that a program sees if it ignores CUDA_VISIBLE_DEVICES."""
    if not os.fork():
        count = 0
        try:
            os.environ.pop("CUDA_VISIBLE_DEVICES", None)
            count = _count()
        finally:
            os._exit(count)
    return os.WEXITSTATUS(os.wait()[1])


def _compute(device: ctypes.c_int, seconds: float) -> None:
    context, module, kernel, memory = (ctypes.c_void_p() for _ in range(4))
    _call("cuDevicePrimaryCtxRetain", byref(context), device)
    _call("cuCtxSetCurrent", context)
    _call("cuMemAlloc_v2", byref(memory), ctypes.c_size_t(_BYTES))
    _call("cuMemsetD8_v2", memory, _PATTERN, ctypes.c_size_t(_BYTES))
    _call("cuModuleLoadData", byref(module), _KERNEL)
    _call("cuModuleGetFunction", byref(kernel), module, b"idle")
    end_s = time.monotonic() + seconds
    while time.monotonic() < end_s:
        _call("cuLaunchKernel", kernel, 1 << 22, 1, 1, 256, 1, 1, 0, None, None, None)
        _call("cuCtxSynchronize")
    copy = ctypes.create_string_buffer(4096)
    _call("cuMemcpyDtoH_v2", copy, memory, ctypes.c_size_t(len(copy)))
    if set(copy.raw) != {_PATTERN}:
        raise OSError("the GPU's memory did not keep what was written")


def _open_error(nodes: list[str]) -> str:
    try:
        for node in nodes:
            os.close(os.open(node, os.O_RDONLY | os.O_NONBLOCK))
    except OSError as error:
        return f"{error.filename}: {error.strerror}"
    return ""


def why_unusable(own: list[str], others: list[list[str]], gpu_uuid: str) -> str:
    """Say why no program can use a GPU, given the nodes of all GPUs. Return "" if in doubt."""
    # If no GPU can be opened, this process may merely lack the tasks' permissions.
    failure = _open_error(own)
    if failure and not all(map(_open_error, others)):
        return failure
    if failure or not gpu_uuid:
        return ""
    os.environ["CUDA_VISIBLE_DEVICES"] = gpu_uuid
    try:
        device = ctypes.c_int()
        _call("cuInit", 0)
        _call("cuDeviceGet", byref(device), 0)
        _call("cuDevicePrimaryCtxRetain", byref(ctypes.c_void_p()), device)
    except OSError as error:
        return str(error) if isinstance(error, _CudaError) else ""
    return ""


def main(seconds: float) -> None:
    """Test the first visible GPU. An error is part of the result, and does not fail the task."""
    found: dict[str, object] = {
        "assigned": os.environ.get("MESOS_PY_DEVICES", ""),
        "variable": os.environ.get("CUDA_VISIBLE_DEVICES"),
        "reachable": _count_reachable(),
    }
    try:
        found["visible"] = _count()
        device, raw = ctypes.c_int(), ctypes.create_string_buffer(16)
        _call("cuDeviceGet", byref(device), 0)
        _call("cuDeviceGetUuid_v2", raw, device)
        found["uuid"] = str(uuid.UUID(bytes=raw.raw))
        _compute(device, seconds)
    except (OSError, AttributeError) as error:
        found["error"] = str(error)
    sys.stdout.write(json.dumps(found) + "\n")


if __name__ == "__main__":
    if sys.argv[1].startswith("["):
        sys.stdout.write(why_unusable(*json.loads(sys.argv[1])))
    elif sys.argv[1] == "start":
        with contextlib.suppress(OSError):
            sys.stdout.write(str(ctypes.CDLL("libcuda.so.1").cuInit(0)))
    else:
        main(float(sys.argv[1]))
