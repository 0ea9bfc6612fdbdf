"""The decisions and input checks of `setup hosts` and of the archive's build."""

import re
import shutil
from dataclasses import replace

import pytest

from mesos_py.cli.commands.setup.hosts import release, snapshot, summary
from mesos_py.cli.commands.setup.hosts.facts import Facts
from mesos_py.cli.commands.setup.hosts.inventory import Entry, Inventory
from mesos_py.cli.commands.setup.hosts.ssh import Local
from mesos_py.cli.commands.setup.own_name import with_address
from mesos_py.cli.main import run
from mesos_py.errors import InvalidValue, Unavailable
from mesos_py.formats import UnsupportedFormat
from mesos_py.security.logins.admission import Admission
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
        ("master.ca", "-BEGIN CERTIFICATE-\nabc\n-END", "keys are on no master"),
    ],
)
def test_unsuitable_host_is_reported_with_its_one_problem(name, value, text):
    (problem,) = Facts({**GOOD, name: value}).problems(RELEASE, "", 1000)
    assert text in problem


def test_host_of_another_cluster_is_refused_unless_it_gets_new_keys():
    facts = Facts({**GOOD, "agent.ca": "-BEGIN CERTIFICATE-\nabc\n-END"})
    (problem,) = facts.problems(RELEASE, "-BEGIN CERTIFICATE-\nxyz\n-END", 1000)
    assert "belongs to another cluster" in problem
    assert list(facts.problems(RELEASE, None, 1000)) == []


def test_archive_is_newer_than_a_later_copy_of_the_same_version_from_pip():
    copy = replace(RELEASE, build="pipabc", built_s=200)
    assert copy.order < RELEASE.order < replace(copy, version="0.5.1").order


def test_masters_list_has_no_personal_destinations_and_the_callers_own_survive(tmp_path):
    (master := tmp_path / "master").mkdir()
    own = Inventory(tmp_path)
    own.hosts = {"a": Entry("ann@first", True, "r1"), "gone": Entry("gone", True, "r1")}
    own.save_for_master(master)
    theirs = Inventory(master)
    assert theirs.hosts["a"] == Entry("a", True, "r1")
    theirs.hosts = {"a": Entry("a", True, "r2"), "b": Entry("b", True, "r2")}
    assert own.adopt([theirs])
    assert own.hosts == {"a": Entry("ann@first", True, "r2"), "b": Entry("b", True, "r2")}


def test_summary_states_the_limits_in_force_and_one_command_for_each_top_role():
    groups = {"*": "lab/{user}", "guests": "lab/{user}", "vision": "cv/shared"}
    roles = [{"name": "cv", "max_time_limit": 86400, "max_gpu_idle": 3600}]
    text = summary.describe(Admission(["gpu1"], groups), roles, "gpu1")
    assert "Time limit of the role lab: none." in text
    assert "Time limit of the role cv/shared: at most 1d." in text
    assert "Idle GPUs of the role cv/shared: go to waiting work after 1h." in text
    assert re.findall(r"roles set (\S+)", text) == ["lab", "cv/shared"]
    assert "No Unix account may use it yet" in summary.describe(Admission(), [], "gpu1")


def test_stream_between_hosts_arrives_whole_and_a_failure_of_either_side_is_reported(tmp_path):
    source, target, copy = Local("a", []), Local("b", []), tmp_path / "copy"
    source.pipe_as_root("head -c 3000000 /dev/zero", target, f"cat >{copy}")
    assert copy.read_bytes() == bytes(3_000_000)
    with pytest.raises(Unavailable, match="on b: disk full"):
        source.pipe_as_root("head -c 3000000 /dev/zero", target, "echo disk full; exit 1")
    with pytest.raises(Unavailable, match="on a: unreadable"):
        source.pipe_as_root("echo part; echo unreadable >&2; exit 1", target, "cat >/dev/null")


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
        ("a --new-keys --rollback", "excludes --rollback"),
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


@pytest.mark.parametrize("name", ["conda-meta/history", "lib/libpython3.so"])
def test_users_python_that_depends_on_its_directory_is_refused(tmp_path, monkeypatch, name):
    (link := tmp_path / "link").symlink_to(base := tmp_path / "python")
    for each, text in {"bin/python3": "", name: f"\0{link}/lib\0"}.items():
        (base / each).parent.mkdir(parents=True)
        (base / each).write_text(text)
    monkeypatch.setattr(snapshot, "_is_the_systems", lambda _: False)
    monkeypatch.setattr("sys.base_prefix", str(link))
    monkeypatch.setattr("sys.executable", str(link / "bin/python3"))
    with pytest.raises(InvalidValue, match="root must not run it"):
        snapshot._add_interpreter(tmp_path / "copy")
    shutil.rmtree((base / name).parent)
    snapshot._add_interpreter(tmp_path / "copy")
    assert (tmp_path / "copy/bin/python3").exists()
