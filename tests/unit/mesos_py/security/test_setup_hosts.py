"""The decisions and input checks of `setup hosts` and of the archive's build."""

from dataclasses import replace

import pytest

from mesos_py.cli.commands.setup.hosts import release
from mesos_py.cli.commands.setup.hosts.facts import NVIDIA_DEVICES, Facts
from mesos_py.cli.commands.setup.hosts.inventory import Entry, Inventory
from mesos_py.cli.commands.setup.own_name import with_address
from mesos_py.cli.main import run
from mesos_py.formats import UnsupportedFormat
from tools.archive.binaries import unmet_needs

RELEASE = release.Release("0.5.0", "abc", "x86_64", 100)
GOOD = {
    "machine": "x86_64",
    "libc": "glibc 2.34",
    "systemd": "yes",
    "tools": "tar\ngzip",
    "free_mb": "Avail\n5000",
    "time": "1000",
}


@pytest.mark.parametrize(
    ("name", "value", "text"),
    [
        ("machine", "aarch64", "archive is for x86_64"),
        ("libc", "glibc 2.31", "needs glibc 2.34"),
        ("libc", "", "no glibc"),
        ("systemd", "", "does not run systemd"),
        ("tools", "gzip", "tar is not installed"),
        ("free_mb", "Avail\n10", "10 MB free"),
        ("time", "1", "by 999 s"),
        ("agent.manual", "/etc/mesos-py/agent.conf", "Move to setup"),
        ("master.ca", "-BEGIN CERTIFICATE-\nabc\n-END", "another cluster"),
    ],
)
def test_unsuitable_host_is_reported_with_its_one_problem(name, value, text):
    (problem,) = Facts({**GOOD, name: value}).problems(RELEASE, "", 1000)
    assert text in problem


@pytest.mark.parametrize(
    ("facts", "given", "flags", "warns"),
    [
        ({}, [], [NVIDIA_DEVICES], False),
        ({}, ["resources=gpus:1"], [NVIDIA_DEVICES], False),
        ({}, ["devices="], [], False),
        ({"gpus": "failed"}, [], [], True),
        ({"agent.config": "[agent]\nhostname='a'"}, [], [], True),
    ],
)
def test_gpus_are_offered_without_overriding_the_operator(facts, given, flags, warns):
    found = Facts({"gpus": "L4\nL4", **facts})
    assert (found.gpu_flags(given), bool(found.gpu_warning(given))) == (flags, warns)


def test_releases_are_ordered_by_version_before_build_time():
    builds = [("0.5.0.dev0", 8), ("0.5.0.dev0", 9), ("0.5.0", 2), ("0.10.0", 1)]
    keys = [replace(RELEASE, version=version, built_s=time).order for version, time in builds]
    assert keys == sorted(set(keys))


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ("a", "--archive: '': is required"),
        ("a --archive=cut", "is not a complete archive"),
        ("--archive=good", "lists no hosts"),
        ("--archive=good -- -oProxyCommand=id", "must be HOST, USER@HOST"),
        ("a --archive=good --set=port=1", "must be master.FLAG=VALUE"),
        ("a --archive=good --set=agent.prot=1", "'agent.prot': is not a flag"),
        ("a --forget", "is not in the cluster's list"),
        ("a --forget --rollback", "no option that changes hosts"),
    ],
)
def test_bad_input_is_refused_before_any_connection(tmp_path, monkeypatch, capsys, arguments, text):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path))
    for name in ("ssh", "LICENSE", "licenses", "bin", "python"):
        (tmp_path / name).touch(0o755)
    (tmp_path / release.MANIFEST).write_text(RELEASE.encode())
    (tmp_path / "cut").write_bytes(release.pack(tmp_path, tmp_path / "good").read_bytes()[:150])
    assert run(["setup", "hosts", "--security-dir=prod", *arguments.split()]) == 2
    assert text in capsys.readouterr().err
    assert not (tmp_path / "prod").exists()


def test_format_1_of_the_host_list_and_manifest_is_read_and_format_2_is_refused(tmp_path):
    hosts = '{"format": 1, "hosts": {"a": {"ssh": "u@x", "is_agent": true, "release": "r"}}}'
    manifest = '{"format": 1, "version":"0.5.0", "build":"abc", "machine":"x86_64", "built_s":100}'
    (tmp_path / "hosts.json").write_text(hosts)
    assert Inventory(tmp_path).hosts == {"a": Entry("u@x", True, "r")}
    assert list(map(Inventory(tmp_path).destination, ["a", "x", "v@x"])) == ["u@x", "u@x", "v@x"]
    assert release.parse(manifest, "") == RELEASE
    (tmp_path / "hosts.json").write_text(hosts.replace(": 1", ": 2"))
    with pytest.raises(UnsupportedFormat):
        Inventory(tmp_path)
    with pytest.raises(UnsupportedFormat):
        release.parse(manifest.replace(": 1", ": 2"), "")


def test_only_the_hosts_own_alias_line_changes_and_the_change_is_reversible():
    others = "127.0.0.1 localhost a1\n# 127.0.1.1 a1\n127.0.1.1 a10\n\n"
    stock = f"{others}127.0.1.1\ta1.example.org A1 # mine\n"
    moved = with_address(with_address(stock, ["a1"], "192.0.2.1"), ["a1"], "192.0.2.2")
    assert moved.startswith(f"{others}192.0.2.2\ta1.example.org A1 # mine")
    assert with_address(moved, ["a1"], "127.0.1.1") == stock


def test_binary_check_finds_newer_symbols_and_missing_libraries():
    bad = ["GLIBC_2.35", "GLIBC_ABI_DT_RELR", "GLIBCXX_3.4.30"]
    lines = [f"(NEEDED) Shared library: [lib{name}.so.1]" for name in ("c", "z", "X11")]
    lines += ["Version definition section", "Name: GCC_14.0.0", "Version needs section"]
    lines += (f"Name: {each}  Flags: none" for each in ("GLIBC_2.4", "GLIBC_2.34", *bad))
    assert unmet_needs("\n".join(lines), {"libz.so.1"}) == ["libX11.so.1", *bad]
