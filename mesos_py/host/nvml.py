"""A program that reads NVIDIA's management library (NVML), and prints one JSON line per interval.

A call to NVML can block in the driver forever, and so can a look at a process that is stuck on a
GPU. Both are therefore done only in this child process. Its argument is the interval in seconds,
where 0 prints one line. A failed call leaves a value null, and is listed under "failures".
"""

from __future__ import annotations

import contextlib
import ctypes
import json
import math
import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import psutil
import pynvml

from mesos_py.base.prctl import set_parent_death_signal
from mesos_py.host.cuda_start import CudaStart
from mesos_py.host.gpu_readings import NO_LIBRARY, NOT_LOADED, UPGRADED

Json = dict[str, Any]

# The results of a call that mean that the GPU is unusable.
_FATAL: Final = {
    pynvml.NVML_ERROR_GPU_IS_LOST: "it has fallen off the bus",
    pynvml.NVML_ERROR_RESET_REQUIRED: "it needs a reset",
    pynvml.NVML_ERROR_INSUFFICIENT_POWER: "its power cables are not attached properly",
    pynvml.NVML_ERROR_IRQ_ISSUE: "its interrupts do not work",
}
# By nvmlDeviceGpuRecoveryAction_t. Actions 3 and 5 concern only the traffic between GPUs.
_RECOVERIES: Final = {
    **dict.fromkeys((1, 4, 6), "it needs a reset"),
    **dict.fromkeys((2, 7), "its host needs a reboot"),
}
_DRIVER_ERRORS: Final = {
    pynvml.NVML_ERROR_LIBRARY_NOT_FOUND: NO_LIBRARY,
    pynvml.NVML_ERROR_DRIVER_NOT_LOADED: NOT_LOADED,
    pynvml.NVML_ERROR_LIB_RM_VERSION_MISMATCH: UPGRADED,
}
_FABRIC_PENDING: Final = (
    pynvml.NVML_GPU_FABRIC_STATE_NOT_STARTED,
    pynvml.NVML_GPU_FABRIC_STATE_IN_PROGRESS,
)
# The Xid errors after which a GPU needs a reset. A program can cause many others, such as 13, 31
# and 43, and must not be able to take a GPU out of service.
_XIDS: Final = {
    48: "double-bit ECC error",
    62: "microcontroller halted",
    64: "memory remapping failed",
    74: "NVLink error",
    79: "fallen off the bus",
    95: "uncontained ECC error",
    119: "GSP timeout",
    120: "GSP error",
    140: "unrecovered ECC error",
}
_MAX_EVENTS: Final = 1000
_MAX_ANCESTORS: Final = 64
# Desktop programs can have a compute context too. They use less GPU memory than this.
_DESKTOP_BYTES: Final = 512 << 20
# The programs that keep a context for as long as a desktop or MPS runs, by the start of their name.
# The kernel keeps 15 characters of a name.
_DAEMONS: Final = (
    *("nvidia-cuda-mps", "Xorg", "Xwayland", "gnome-shell", "gnome-remote-de", "kwin_"),
    *("krdpserver", "nxnode", "dcvagent", "rustdesk", "sunshine"),
)
# The driver's utilization covers at most the last second, so slower polling would miss bursts.
_POLL_S: Final = 1.0


class Reader:
    """An open NVML session. Creating one raises NVMLError if there is no library or driver."""

    def __init__(self) -> None:
        pynvml.nvmlInit()
        self._failures: dict[str, int] = {}
        self._cuda = CudaStart()
        self._events = self._call("EventSetCreate")
        self._watched: set[str] = set()
        # By index: the handles of the last reading, and the GPUs that have been busy since.
        self._handles: dict[str, object] = {}
        self._busy: set[str] = set()
        # The last description of each GPU, because a lost GPU no longer tells its identity.
        self._known: dict[str, Json] = {}
        # When the previous reading began, in microseconds, as the driver stamps its samples.
        self._read_us = time.time_ns() // 1000

    def _call(self, name: str, *args: object) -> Any:
        try:
            return getattr(pynvml, f"nvml{name}")(*args)
        except (pynvml.NVMLError, UnicodeDecodeError) as error:
            self._failures[name] = getattr(error, "value", pynvml.NVML_ERROR_UNKNOWN)
            return None

    def poll(self) -> None:
        """Note which GPUs are busy between two readings."""
        self._busy.update(index for index, each in self._handles.items() if self._utilization(each))

    def read(self) -> Json:
        """Describe the driver, and each GPU followed by its MIG slices."""
        self._cuda.update()
        xids, self._handles, now_us = dict(self._xids()), {}, time.time_ns() // 1000
        gpus = [each for n in range(pynvml.nvmlDeviceGetCount()) for each in self._gpu(n, xids)]
        self._busy.clear()
        self._read_us = now_us
        return {"driver": self._call("SystemGetDriverVersion"), "gpus": gpus}

    def _xids(self) -> Iterator[tuple[str, str]]:
        for _ in range(_MAX_EVENTS if self._events else 0):
            if (event := self._call("EventSetWait_v2", self._events, 0)) is None:
                return
            if (xid := event.eventData) in _XIDS:
                yield self._call("DeviceGetUUID", event.device), f"Xid {xid} ({_XIDS[xid]})"

    def _gpu(self, number: int, xids: dict[str, str]) -> Iterator[Json]:
        index, self._failures = str(number), {}
        gpu: Json = {"index": index}
        if (handle := self._call("DeviceGetHandleByIndex", number)) is not None:
            self._handles[index] = handle
            gpu |= self._describe(handle)
            gpu["minor"] = self._call("DeviceGetMinorNumber", handle)
            gpu["utilization"], gpu["was_busy"] = self._utilization(handle), index in self._busy
            gpu["loads"] = self._loads(handle) if gpu["processes"] else []
            gpu["is_sliced"] = bool((self._call("DeviceGetMigMode", handle) or [0])[0])
            if self._events and gpu["uuid"] and gpu["uuid"] not in self._watched:
                self._watched.add(gpu["uuid"])
                kind = pynvml.nvmlEventTypeXidCriticalError
                self._call("DeviceRegisterEvents", handle, kind, self._events)
        if gpu.get("uuid"):
            self._known[index] = {name: gpu[name] for name in ("uuid", "model", "minor")}
        health = {"error": self._error(handle), "xid": xids.get(gpu.get("uuid") or "")}
        health["unready"] = self._cuda.problem(is_fabric_pending=self._is_fabric_pending(handle))
        failures = {name: str(pynvml.NVMLError(code)) for name, code in self._failures.items()}
        yield gpu | self._known.get(index, {}) | health | {"failures": failures}
        slots = gpu.get("is_sliced") and self._call("DeviceGetMaxMigDeviceCount", handle)
        for slot in range(slots or 0):
            if (part := self._call("DeviceGetMigDeviceHandleByIndex", handle, slot)) is not None:
                yield {"index": f"{index}:{slot}"} | self._describe(part) | health

    def _is_fabric_pending(self, handle: object) -> bool:
        info = pynvml.c_nvmlGpuFabricInfo_t()
        if handle is not None:
            self._call("DeviceGetGpuFabricInfo", handle, ctypes.byref(info))
        return info.state in _FABRIC_PENDING or bool(info.state and info.status)

    def _describe(self, handle: object) -> Json:
        # Version 1 of the call counts the driver's own memory as used.
        memory = self._call("DeviceGetMemoryInfo", handle, pynvml.nvmlMemory_v2)
        memory = memory or self._call("DeviceGetMemoryInfo", handle)
        drawing = {each.pid for each in self._processes(handle, "Graphics")}
        # The clients of an MPS server have a list of their own.
        users = [*self._processes(handle, "Compute"), *self._processes(handle, "MPSCompute")]
        sizes = {each.pid: each.usedGpuMemory or 0 for each in users}
        computing = [
            _process(pid, size or None)
            for pid, size in sizes.items()
            if pid not in drawing or size >= _DESKTOP_BYTES
        ]
        return {
            "uuid": self._call("DeviceGetUUID", handle),
            "model": self._call("DeviceGetName", handle),
            "memory_total": memory and memory.total,
            # A GPU that shares the host's memory reports only the memory of each process.
            "memory_used": memory.used if memory else sum(sizes.values()) or None,
            "processes": list(filter(None, computing)),
        }

    def _processes(self, handle: object, kind: str) -> list[Any]:
        # Drivers before 510 lack version 3.
        for version in (3, 2):
            found = self._call(f"DeviceGet{kind}RunningProcesses_v{version}", handle)
            if found is not None:
                return list(found)
        return []

    def _utilization(self, handle: object) -> int | None:
        if (rates := self._call("DeviceGetUtilizationRates", handle)) is None:
            return None
        # Video encoding and decoding use engines that the main figure leaves out.
        video = (self._call(f"DeviceGet{n}Utilization", handle) for n in ("Encoder", "Decoder"))
        percent: int = max([rates.gpu, *(each[0] for each in video if each)])
        return percent if percent <= 100 else None

    def _loads(self, handle: object) -> list[tuple[int, int]]:
        """Return the ID and utilization of each process that has worked since the last reading."""
        try:
            samples = pynvml.nvmlDeviceGetProcessUtilization(handle, self._read_us)
        except pynvml.NVMLError:
            return []  # The call also fails if no process has worked.
        percents = ((each.pid, max(each.smUtil, each.encUtil, each.decUtil)) for each in samples)
        # Sorting keeps the highest sample of each process.
        return list(dict(sorted(each for each in percents if 0 < each[1] <= 100)).items())

    def _error(self, handle: object) -> str:
        """Say why the GPU is unusable now, or return ""."""
        if fatal := [_FATAL[code] for code in self._failures.values() if code in _FATAL]:
            return fatal[0]
        if handle is None:
            is_hidden = pynvml.NVML_ERROR_NO_PERMISSION in self._failures.values()
            return "" if is_hidden else "the driver cannot reach it"
        wanted = [pynvml.NVML_FI_DEV_GET_GPU_RECOVERY_ACTION]
        for field in self._call("DeviceGetFieldValues", handle, wanted) or ():
            if field.nvmlReturn == pynvml.NVML_SUCCESS and field.value.uiVal in _RECOVERIES:
                return _RECOVERIES[field.value.uiVal]
        if self._call("DeviceGetRetiredPagesPendingStatus", handle):
            return "it needs a reboot to retire faulty memory"
        # Only a failed remapping matters. A pending one does not affect new work.
        has_failed = (self._call("DeviceGetRemappedRows", handle) or [0])[-1]
        return "it could not remap faulty memory" if has_failed else ""


def _process(pid: int, memory_bytes: int | None) -> Json | None:
    """Gather what may identify a process's container, or return None for one of `_DAEMONS`."""
    found: Json = {"pid": pid, "memory_bytes": memory_bytes}
    with contextlib.suppress(psutil.Error, OSError, OverflowError):
        process = psutil.Process(pid)
        if process.name().startswith(_DAEMONS):
            return None
        family = [process, *process.parents()]
        found["lineage"] = [os.getsid(pid), *(each.pid for each in family)]
        found["user"] = process.username()
        # Unlike psutil's creation time, the clock ticks since the boot never change.
        found["start"] = (
            Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[19].decode()
        )
        found["marks"] = Path(f"/proc/{pid}/cgroup").read_text(errors="replace")[:4096]
        for each in family[:_MAX_ANCESTORS]:
            if container_id := each.environ().get("MESOS_CONTAINER_ID"):
                found["marks"] += container_id[:255]
                break
    return found


def _send(line: Json) -> None:
    sys.stdout.write(f"{json.dumps(line)}\n")
    sys.stdout.flush()


def main(interval_s: float) -> None:
    """Print readings until the parent exits."""
    set_parent_death_signal()
    polls = math.ceil(interval_s / _POLL_S)
    try:
        reader = Reader()
        _send(reader.read())
        while polls:
            for _ in range(polls):
                time.sleep(interval_s / polls)
                reader.poll()
            _send(reader.read())
    except pynvml.NVMLError as error:
        _send({"error": _DRIVER_ERRORS.get(error.value, str(error))})


if __name__ == "__main__":
    main(float(sys.argv[1]))
