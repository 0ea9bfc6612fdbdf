"""Parsers of cgroup files, which read or skip each statistic whatever the file contains."""

from __future__ import annotations

from hypothesis import example, given
from hypothesis import strategies as st

from agent.isolation.cgroups.io import merge_limits, parse_limits
from agent.isolation.cgroups.stat_parsing import (
    blkio,
    cpu_list,
    cpu_text,
    io_stat,
    number,
    parse_keyed,
)
from mesos_py.errors import InvalidValue
from mesos_py.host.cgroup_mounts import choose_mounts, mounts_of, own_groups

words = st.sampled_from(
    [
        *("8:0", "rbytes=1", "wbytes=", "=", "Read", "Total", "max", "-1", "0-3", "1_0", "٣"),
        *("18446744073709551616", "anon", "oom_kill", "cgroup", "cgroup2", "-", "rw,memory"),
        *("/", "\\040", "\\999", "*", ";", "rbps=1"),
    ]
)
lines = st.lists(st.lists(words | st.text(max_size=8), max_size=12).map(" ".join), max_size=6)
texts = st.text() | lines.map("\n".join)


@given(texts)
@example("\x00 1\n\x85 2")
def test_cgroup_counter_parsers_return_non_negative_integers_for_any_text(text):
    single = number(text)
    assert (0 if single is None else single) >= 0
    for parse in (parse_keyed, io_stat, blkio):
        found = parse(text)
        assert all(value >= 0 for value in found.values())


@given(st.dictionaries(st.from_regex(r"[a-z_]{1,12}", fullmatch=True), st.integers(0, 2**64 - 1)))
def test_well_formed_kernel_counters_are_parsed_exactly(figures):
    assert parse_keyed("".join(f"{name} {value}\n" for name, value in figures.items())) == figures
    assert io_stat("8:0 " + " ".join(f"{n}={v}" for n, v in figures.items())) == figures


@given(st.frozensets(st.integers(0, 300)))
def test_cpu_list_round_trips_through_text(cpus):
    assert cpu_list(cpu_text(cpus)) == cpus


@given(texts)
def test_cpu_list_parser_returns_non_negative_cpus_for_any_text(text):
    assert all(cpu >= 0 for cpu in cpu_list(text))


paths = st.lists(st.sampled_from(["a", "b", "..", ""]), max_size=3).map(lambda p: "/" + "/".join(p))


@given(texts, texts)
def test_arbitrary_mountinfo_never_yields_an_absolute_cgroup_path(mountinfo, own):
    assert_paths_are_relative(mountinfo, own)


@given(paths, paths)
def test_any_mount_root_and_own_group_yield_a_relative_cgroup_path(root, own):
    mountinfo = f"30 20 0:25 {root} /sys/fs/cgroup rw - cgroup2 cgroup2 rw"
    assert assert_paths_are_relative(mountinfo, f"0::{own}") == 1


def assert_paths_are_relative(mountinfo, own):
    """Check our cgroup's path in each chosen mount, and return the number of mounts."""
    groups = own_groups(own)
    mounts = choose_mounts(mounts_of(mountinfo), groups)
    for key, mount in mounts.items():
        where = mount.group_of(groups.get(key))
        assert where is None or not where.startswith("/")
    return len(mounts)


@given(texts)
@example("* rbps=1;8:0 rbps=2")
def test_io_limits_parse_to_positive_values_or_fail_naming_the_field(text):
    try:
        limits = parse_limits(text, "field")
    except InvalidValue as error:
        limits = {error.field: {}}
        assert "field" in limits
    assert all(value > 0 for items in limits.values() for value in items.values())
    assert merge_limits(limits, limits) == limits
