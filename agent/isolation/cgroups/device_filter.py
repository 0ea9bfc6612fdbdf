"""A BPF program that denies access to device nodes, since cgroup v2 has no `devices.deny` file."""

from __future__ import annotations

import contextlib
import ctypes
import os
import struct
import sys
from collections.abc import Iterable
from typing import Final

from agent.core.state.device_edits import DeviceNumber
from mesos_py.base import syscalls

# From linux/bpf.h.
_PROG_LOAD: Final = 5
_PROG_ATTACH: Final = 8
_PROG_TYPE_CGROUP_DEVICE: Final = 15
_ATTACH_CGROUP_DEVICE: Final = 6
# With BPF_F_ALLOW_MULTI, this filter still applies if a child cgroup, such as runc's, adds its own.
_ALLOW_MULTI: Final = 2
_TYPES: Final = {"b": 1, "c": 2}
_ACCESS_MKNOD: Final = 1
# BPF opcodes. The arithmetic and jump opcodes take a constant as their second operand.
_LOAD_WORD, _AND, _SHIFT_RIGHT, _MOVE, _SKIP_UNLESS, _EXIT = 0x61, 0x57, 0x77, 0xB7, 0x55, 0x95
# Registers.
_RESULT, _CONTEXT, _VALUE = 0, 1, 2


def _op(code: int, target: int = 0, value: int = 0, *, source: int = 0, offset: int = 0) -> bytes:
    registers = target | source << 4 if sys.byteorder == "little" else target << 4 | source
    return struct.pack("=BBhi", code, registers, offset, value)


def _program(denied: Iterable[DeviceNumber]) -> bytes:
    # The input, `struct bpf_cgroup_dev_ctx`, has three words: (access << 16 | type), major and
    # minor.
    first, major, minor = (_op(_LOAD_WORD, _VALUE, source=_CONTEXT, offset=at) for at in (0, 4, 8))
    deny, allow = (_op(_MOVE, _RESULT, verdict) + _op(_EXIT) for verdict in (0, 1))
    code = first + _op(_SHIFT_RIGHT, _VALUE, 16)
    code += _op(_SKIP_UNLESS, _VALUE, _ACCESS_MKNOD, offset=2) + allow
    for each in denied:
        # If the type, major or minor number differs, jump to the test for the next device.
        code += first + _op(_AND, _VALUE, 0xFFFF)
        code += _op(_SKIP_UNLESS, _VALUE, _TYPES[each.type], offset=6)
        code += major + _op(_SKIP_UNLESS, _VALUE, each.major, offset=4)
        code += minor + _op(_SKIP_UNLESS, _VALUE, each.minor, offset=2) + deny
    return code + allow


def load(denied: Iterable[DeviceNumber]) -> int:
    """Load a filter into the kernel, and return its descriptor. Raises OSError."""
    code = _program(denied)
    # The second buffer is the program's license string, which may be empty.
    buffers = ctypes.create_string_buffer(code), ctypes.create_string_buffer(b"")
    addresses = map(ctypes.addressof, buffers)
    return syscalls.bpf(
        _PROG_LOAD, struct.pack("=IIQQ", _PROG_TYPE_CGROUP_DEVICE, len(code) // 8, *addresses)
    )


def attach(path: str, denied: Iterable[DeviceNumber]) -> None:
    """Deny the devices to a cgroup until it is removed, even if the agent exits. Raises OSError."""
    with contextlib.ExitStack() as stack:
        stack.callback(os.close, program := load(denied))
        stack.callback(os.close, group := os.open(path, os.O_RDONLY | os.O_DIRECTORY))
        request = struct.pack("=IIII", group, program, _ATTACH_CGROUP_DEVICE, _ALLOW_MULTI)
        syscalls.bpf(_PROG_ATTACH, request)
