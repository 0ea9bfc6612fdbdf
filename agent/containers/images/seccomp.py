"""Load a seccomp profile in the format of Docker and Podman, and convert it for runc.

The default profile is the Linux distribution's allow-list, adjusted to match Docker's profile.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
from pathlib import Path
from typing import Any, Final

from agent.containers.images.oci import CAPABILITIES, Json
from mesos_py.config import textfiles
from mesos_py.errors import HostNotReady, InvalidValue
from mesos_py.telemetry import logs

log = logs.get("agent.images")

SYSTEM_PROFILE: Final = Path("/usr/share/containers/seccomp.json")
_FLAG: Final = "image-seccomp-profile"
_STORE_BYPASS: Final = Path("/sys/devices/system/cpu/vulnerabilities/spec_store_bypass")
_GO_ARCHITECTURES: Final = {"x86_64": "amd64", "aarch64": "arm64"}
_ACTION: Final = "SCMP_ACT_(ALLOW|ERRNO|KILL|KILL_PROCESS|KILL_THREAD|LOG|TRACE|TRAP)"
_OPERATOR: Final = "SCMP_CMP_(EQ|GE|GT|LE|LT|MASKED_EQ|NE)"
_ARCHITECTURE: Final = r"SCMP_ARCH_(X86|X86_64|X32|ARM|AARCH64|(MIPS|PPC|S390|RISCV|LOONGARCH)\w*)"

# System calls that are denied, as in Docker, even if the distribution's seccomp profile allows
# them.
_DENIED: Final = (
    *("unshare", "setns", "pivot_root", "mount", "umount", "umount2", "mount_setattr"),
    *("fsopen", "fsconfig", "fsmount", "fspick", "move_mount", "open_tree", "open_tree_attr"),
    *("keyctl", "add_key", "request_key", "bpf", "perf_event_open", "userfaultfd"),
    *("io_uring_setup", "io_uring_enter", "io_uring_register", "fanotify_init"),
    *("reboot", "syslog", "sethostname", "setdomainname"),
)
_ALLOWED: Final = (
    # System calls for NUMA placement, transfers between MPI ranks, CUDA IPC, debuggers and
    # profilers.
    *("get_mempolicy", "set_mempolicy", "set_mempolicy_home_node", "mbind", "move_pages"),
    *("process_vm_readv", "process_vm_writev", "pidfd_getfd", "ptrace"),
    # Docker allows these calls, which the distribution's profile denies.
    *("io_pgetevents", "io_pgetevents_time64", "vmsplice"),
)
# CLONE_NEWNS, and CLONE_NEWCGROUP to CLONE_NEWNET.
_NAMESPACE_FLAGS: Final = tuple(1 << bit for bit in (17, *range(25, 31)))
# Socket address families. The `socket` module of portable Python builds lacks these constants.
_AF_ALG, _AF_VSOCK, _AF_MAX = 38, 40, 46


def load(given: str) -> Json | None:
    """Load `--image-seccomp-profile` as the `linux.seccomp` section of an OCI config.

    Returns None if seccomp is disabled. Blocks; raises MesosPyError.
    """
    if given == "none":
        return None
    path, host = SYSTEM_PROFILE if given == "default" else Path(given), os.uname()
    if given == "default" and not path.exists():
        packages = "golang-github-containers-common or containers-common"
        raise HostNotReady(_FLAG, given, f"needs {path}; install the package {packages}")
    document = textfiles.parse_json(_FLAG, textfiles.read_text(_FLAG, path))
    try:
        profile = convert(document, host.machine, host.release)
    except InvalidValue as error:
        raise InvalidValue(_FLAG, str(path), error.message) from None
    # The kernel may enable a slow Spectre mitigation for processes under seccomp. runc 1.2 and
    # later opt out of the mitigation, but older runc versions cannot.
    with contextlib.suppress(OSError):
        if "seccomp" in _STORE_BYPASS.read_text():
            log.warning(
                "this kernel slows down containers with a seccomp filter unless runc is 1.2 or "
                "later; otherwise boot with spec_store_bypass_disable=prctl spectre_v2_user=prctl"
            )
    return align_with_docker(profile, host.machine) if given == "default" else profile


def align_with_docker(profile: Json, machine: str) -> Json:
    """Return the Linux distribution's profile, with rules overridden to follow Docker's."""
    flags = 1 if machine == "s390x" else 0
    own = [
        _rule(_ALLOWED),
        _rule(_DENIED, errno.EPERM),
        # seccomp cannot inspect the flags of clone3. Returning ENOSYS makes C libraries fall back
        # to clone, whose flags are checked below.
        _rule(("clone3",), errno.ENOSYS),
        _rule(("clone",)) | _where(flags, "MASKED_EQ", sum(_NAMESPACE_FLAGS)),
        _rule(("socket",)) | _where(0, "LT", _AF_ALG),
    ]
    for flag in _NAMESPACE_FLAGS:
        own.append(_rule(("clone",), errno.EPERM) | _where(flags, "MASKED_EQ", flag, flag))
    # Add one rule per address family. The kernel ignores the high bits of the argument, so a task
    # could set those bits to make a denied family pass a "greater than" rule.
    for family in range(_AF_ALG, _AF_MAX):
        error = errno.EPERM if family in (_AF_ALG, _AF_VSOCK) else 0
        own.append(_rule(("socket",), error) | _where(0, "EQ", family))
    replaced = {name for rule in own for name in rule["names"]}
    kept = [
        rule | {"names": names}
        for rule in profile["syscalls"]
        if (names := [name for name in rule["names"] if name not in replaced])
    ]
    # Drop the rarely used x32 ABI, because runc compiles the filter for each ABI at every start.
    architectures = [each for each in profile["architectures"] if each != "SCMP_ARCH_X32"]
    return profile | {"architectures": architectures, "syscalls": kept + own}


def _rule(names: tuple[str, ...], error: int = 0) -> Json:
    if error:
        return {"names": list(names), "action": "SCMP_ACT_ERRNO", "errnoRet": error}
    return {"names": list(names), "action": "SCMP_ACT_ALLOW"}


def _where(index: int, operator: str, value: int, second: int = 0) -> Json:
    condition = {"index": index, "op": f"SCMP_CMP_{operator}", "value": value, "valueTwo": second}
    return {"args": [condition]}


def convert(document: object, machine: str, kernel: str) -> Json:
    """Validate a profile, and keep the rules that apply to this host. Raises InvalidValue."""
    known = "defaultAction defaultErrno defaultErrnoRet architectures archMap syscalls"
    given = _object("profile", document, known)
    architectures = _words(given, "architectures", _ARCHITECTURE)
    for each in _list(given, "archMap"):
        entry = _object("archMap", each, "architecture subArchitectures")
        if entry.get("architecture") == (native := f"SCMP_ARCH_{machine.upper()}"):
            architectures += [native, *_words(entry, "subArchitectures", _ARCHITECTURE)]
    rules = []
    for index, each in enumerate(_list(given, "syscalls")):
        where = f"syscalls[{index}]"
        rule = _object(where, each, "name names action errno errnoRet args includes excludes")
        try:
            converted = _convert_rule(rule)
            is_excluded = any(_conditions(rule, "excludes", machine, kernel))
            if all(_conditions(rule, "includes", machine, kernel)) and not is_excluded:
                rules.append(converted)
        except InvalidValue as error:
            raise InvalidValue(f"{where}.{error.field}", error.value, error.reason) from None
    default = _action(given, "defaultAction", "defaultErrno")
    return default | {"architectures": architectures, "syscalls": rules}


def _convert_rule(rule: Json) -> Json:
    names = _words(rule, "names") or [_word("name", rule.get("name"))]
    arguments = [_object("args", each, "index op value valueTwo") for each in _list(rule, "args")]
    for each in arguments:
        _word("args.op", each.get("op"), _OPERATOR)
        for name, limit in (("index", 6), ("value", 2**64), ("valueTwo", 2**64)):
            _number(f"args.{name}", each.get(name, 0), limit)
    return {"names": names, "args": arguments} | _action(rule, "action", "errno")


def _action(given: Json, key: str, errno_key: str) -> Json:
    found: Json = {key: _word(key, given.get(key), _ACTION)}
    # Podman's profiles may give an errno by name as well as by number.
    if (error := given.get(f"{errno_key}Ret", given.get(errno_key))) is not None:
        found[f"{errno_key}Ret"] = _number(errno_key, vars(errno).get(str(error), error), 4096)
    return found


def _conditions(rule: Json, key: str, machine: str, kernel: str) -> list[bool]:
    """Evaluate a seccomp rule's `includes` or `excludes`, and return one result per condition."""
    given = _object(key, rule.get(key, {}), "arches caps minKernel")
    met = [each in CAPABILITIES for each in _words(given, "caps")]
    if arches := _words(given, "arches"):
        met.append(_GO_ARCHITECTURES.get(machine, machine) in arches)
    if "minKernel" in given:
        minimum = _word("minKernel", given["minKernel"], r"\d{1,4}\.\d{1,4}")
        met.append(_version(kernel) >= _version(minimum))
    return met


def _version(text: str) -> list[int]:
    return [int(each) for each in re.findall(r"\d+", text)[:2]]


def _object(where: str, value: object, known: str) -> Json:
    if not isinstance(value, dict):
        raise InvalidValue(where, value, "must be an object")
    fields = {k: v for k, v in value.items() if v not in (None, "", []) and k != "comment"}
    if unknown := fields.keys() - known.split():
        raise InvalidValue(where, min(unknown), "is not a supported field")
    return fields


def _list(given: Json, key: str) -> list[Any]:
    if not isinstance(values := given.get(key, []), list):
        raise InvalidValue(key, values, "must be a list")
    return values


def _words(given: Json, key: str, pattern: str = r"\w+") -> list[str]:
    return [_word(key, each, pattern) for each in _list(given, key)]


def _word(where: str, value: object, pattern: str = r"\w+") -> str:
    if not isinstance(value, str) or not re.fullmatch(pattern, value, re.ASCII):
        raise InvalidValue(where, value, f"must match {pattern}")
    return value


def _number(where: str, value: object, limit: int) -> int:
    if type(value) is not int or not 0 <= value < limit:
        raise InvalidValue(where, value, f"must be an integer from 0 to {limit - 1}")
    return value
