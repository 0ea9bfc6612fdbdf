"""Conversion and validation of seccomp profiles."""

import json

import pytest

from agent.containers.images import seccomp
from mesos_py.errors import HostNotReady, InvalidValue


def profile(*rules):
    allowed = [{"names": ["read"], "action": "SCMP_ACT_ALLOW"} | each for each in rules]
    return {"defaultAction": "SCMP_ACT_ERRNO", "syscalls": allowed}


@pytest.mark.parametrize(
    ("condition", "is_met"),
    [
        ({"arches": ["arm", "arm64"]}, True),
        ({"arches": ["amd64"]}, False),
        ({"caps": ["CAP_CHOWN"]}, True),
        ({"caps": ["CAP_SYS_ADMIN"]}, False),
        ({"minKernel": "5.9"}, True),
        ({"minKernel": "6.0"}, False),
    ],
)
def test_conditions_select_the_rules_for_the_host(condition, is_met):
    given = profile({"includes": condition}, {"excludes": condition, "names": ["write"]})
    [rule] = seccomp.convert(given, "aarch64", "5.15.0-1")["syscalls"]
    assert rule["names"] == ["read" if is_met else "write"]


@pytest.mark.needs("skopeo")
@pytest.mark.parametrize(
    ("machine", "abi", "call"), [("x86_64", "X86", "arch_prctl"), ("aarch64", "ARM", "set_tls")]
)
def test_default_is_an_allow_list_without_namespaces_or_mounts(machine, abi, call):
    system = seccomp.convert(json.loads(seccomp.SYSTEM_PROFILE.read_text()), machine, "6.1")
    found = seccomp.align_with_docker(system, machine)
    rules = [r for r in found["syscalls"] if r["action"] == "SCMP_ACT_ALLOW" and not r.get("args")]
    allowed = {name for rule in rules for name in rule["names"]}
    assert found["defaultAction"] == "SCMP_ACT_ERRNO"
    assert found["architectures"] == [f"SCMP_ARCH_{machine.upper()}", f"SCMP_ARCH_{abi}"]
    assert allowed >= {call, "mbind", "shmget", "ptrace"}
    assert not allowed & {"unshare", "mount", "clone", "clone3", "socket", "init_module"}


@pytest.mark.parametrize(
    ("document", "expected"),
    [
        ([], "must be an object"),
        ({}, "defaultAction"),
        (profile() | {"flags": ["x"]}, "'flags': is not a supported"),
        (profile({"action": "allow"}), r"syscalls\[0\].action.*allow"),
        (profile({"names": "read"}), "must be a list"),
        (profile({"errno": "EWRONG"}), "EWRONG"),
        (profile({"args": [{"op": "SCMP_CMP_EQ", "index": 6}]}), "args.index"),
    ],
)
def test_invalid_profile_is_refused_with_its_field(tmp_path, document, expected):
    (tmp_path / "p.json").write_text(json.dumps(document))
    with pytest.raises(InvalidValue, match=f"image-seccomp-profile.*{expected}"):
        seccomp.load(str(tmp_path / "p.json"))


def test_missing_system_profile_is_an_error_unless_seccomp_is_off(tmp_path, monkeypatch):
    monkeypatch.setattr(seccomp, "SYSTEM_PROFILE", tmp_path / "absent")
    assert seccomp.load("none") is None
    with pytest.raises(HostNotReady, match="containers-common"):
        seccomp.load("default")
