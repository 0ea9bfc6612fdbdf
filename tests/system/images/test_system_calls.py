"""The default seccomp profile, seen by the host's Python inside a container."""

import errno
import json
import sys
from pathlib import Path

import pytest

from mesos_py import image_container
from tests.kit.images import NEEDS, image_host

pytestmark = pytest.mark.needs(*NEEDS)

# Each call has invalid or empty arguments, and so changes nothing if the filter allows it.
PROGRAM = """
import ctypes, json, multiprocessing.shared_memory, os, threading
thread = threading.Thread(target=os.system, args=["true"]); thread.start(); thread.join()
multiprocessing.shared_memory.SharedMemory(create=True, size=1).unlink()
libc, seccomp = ctypes.CDLL(None, use_errno=True), ctypes.CDLL("libseccomp.so.2")
def call(name, *arguments):
    number = seccomp.seccomp_syscall_resolve_name(name.encode())
    words = map(ctypes.c_long, [number, *(int(each, 0) for each in arguments), *[0] * 6][:7])
    return ctypes.get_errno() if libc.syscall(*words) < 0 else 0
print(json.dumps({each: call(*each.split()) for each in json.loads(os.environ["CALLS"])}))
"""
EXPECTED = {
    **dict.fromkeys(("unshare", "mount", "keyctl", "io_uring_setup", "bpf"), errno.EPERM),
    **dict.fromkeys(("clone 0x10000200", "socket 38 99", "socket 40 99"), errno.EPERM),
    **dict.fromkeys(("clone3", "socket 0x100000028 99"), errno.ENOSYS),
    **dict.fromkeys(("socket 2 99", "socket 43 99", "shmget"), errno.EINVAL),
    "process_vm_readv": 0,
    "ptrace 16": errno.ESRCH,
}


def test_filter_allows_the_calls_of_ml_programs_and_denies_namespaces(tmp_path):
    has_numa = Path("/proc/self/numa_maps").exists()
    expected = EXPECTED | dict.fromkeys(("get_mempolicy", "mbind", "move_pages") * has_numa, 0)
    paths = {each for each in ("/usr", "/lib", "/lib64", sys.base_prefix) if Path(each).exists()}
    with image_host(tmp_path, image_host_paths=",".join(paths)) as host:
        container = image_container(host.image, volumes=[f"{each}:{each}:ro" for each in paths])
        command = [str(Path(sys.executable).resolve()), "-c", PROGRAM]
        output = host.output(command, container, env={"CALLS": json.dumps(list(expected))})
    assert json.loads(output) == expected
