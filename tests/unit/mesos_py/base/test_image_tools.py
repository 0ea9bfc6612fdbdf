"""The choice of the programs that images need."""

import sys

import pytest

from mesos_py.base.image_tools import BUNDLED_SKOPEO, ToolTooOld, find_tool
from mesos_py.cli.commands.doctor.checks import check_host
from mesos_py.cli.commands.doctor.host import inspect_host


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Return a function that creates a program below Python's prefix, whose `bin` is the PATH."""
    monkeypatch.setattr(sys, "prefix", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))

    def create(name, version):
        (path := tmp_path / name).parent.mkdir(exist_ok=True)
        path.write_text(f"#!/bin/sh\necho '{path.name} version {version}'\n")
        path.chmod(0o755)
        return str(path)

    return create


@pytest.mark.parametrize("version", ["1.9.3", "1.13.3", "1.22.0 commit: 215081c", "unknown"])
def test_hosts_skopeo_is_used_unless_it_is_known_to_be_too_old(install, version):
    install(BUNDLED_SKOPEO, "1.22.0")
    own = install("bin/skopeo", version)
    assert find_tool("skopeo") == own


def test_archives_skopeo_stands_in_for_an_old_one_but_not_for_a_missing_package(install):
    bundled = install(BUNDLED_SKOPEO, "1.22.0")
    assert find_tool("skopeo") is None
    install("bin/skopeo", "1.4.1")
    assert find_tool("skopeo") == bundled


def test_umoci_of_ubuntu_22_04_is_recent_enough(install):
    path = install("bin/umoci", "0.4.7+ds-2")
    assert find_tool("umoci") == path


@pytest.mark.parametrize(("tool", "version"), [("skopeo", "1.4.1"), ("umoci", "0.4.4+dfsg-1")])
def test_old_tool_is_refused_and_doctor_gives_the_same_reason(install, tmp_path, tool, version):
    install(f"bin/{tool}", version)
    with pytest.raises(ToolTooOld, match=f"{tool} .* or later, but .* is {version[:5]};") as caught:
        find_tool(tool)
    findings = [str(each) for each in check_host(inspect_host(tmp_path))]
    assert any(caught.value.message.partition(";")[0] in each for each in findings)
    assert not any("has overlayfs and the tools" in each for each in findings)
