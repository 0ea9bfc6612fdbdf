"""Errors and warnings about plan files."""

from datetime import UTC, datetime

import pytest

from master.plans import checks, diff, parser
from mesos_py.errors import InvalidValue
from tests.kit.master.plans import MEGOS, load_plan, megos, plan_text

NEW_YEAR_S = datetime(2026, 1, 1, tzinfo=UTC).timestamp()


def problems(text):
    return [(each.code, each.message) for each in checks.check_text(text, NEW_YEAR_S).problems]


def interval(name, start, end, extra="", rows='{ path = "a", share_ratio = 2 }'):
    times = f'from = "{start}"\nto = "{end}"'
    return f'[[interval]]\nname = "{name}"\n{times}\n{extra}\nset = [{rows}]\n'


def group(name, settings):
    return f'[[group]]\nname = "{name}"\n{settings}\n'


def test_megos_example_plan_has_no_errors_or_warnings():
    assert problems(MEGOS.read_text()) == []


@pytest.mark.parametrize(
    ("settings", "options", "key"),
    [
        ("", "deadband = 0.1", "deadband"),
        ("", "max_reclaim_per_round = 0.5", "max_reclaim_per_round"),
        ('min_run = "5m"', "", "min_run"),
    ],
)
def test_settings_for_share_reclaim_get_a_warning_unless_there_is_a_fair_share_wait(
    settings, options, key
):
    plan = load_plan({"a": settings}, options)
    (problem,) = checks.check(plan, {}, NEW_YEAR_S).problems
    assert (problem.code, problem.key) == ("W11", key)
    assert "unless the master runs with --fair-share-wait" in problem.message
    assert checks.check(plan, {}, NEW_YEAR_S, fair_share_wait_s=60.0).problems == []


@pytest.mark.parametrize(
    ("consumers", "code", "words"),
    [
        ({"a": "lend_limt = 3"}, "E01", ['consumer "a".lend_limt: 3', "did you mean lend_limit?"]),
        ({"9x": ""}, "E02", ["consumer[1].path", "9x", "start with a letter"]),
        ({"a": "", "/a": ""}, "E03", ["is defined twice (entries 1 and 2)"]),
        ({"a/b": ""}, "E03", ['parent "a" is not defined']),
        ({"a": 'owned = 1, lend = true, lend_to = ["z"]'}, "E03", ["lend_to", "not a consumer"]),
        ({"a": "in = { gpu = { owned = 1 } }"}, "E03", ["gpu", "is not a group"]),
        ({"a": "owned = 3", "a/b": "owned = 4"}, "E06", ['"a".owned: 3', "a/b 4"]),
        ({"a": 'owned = "99%"', "b": 'owned = "2%"'}, "E07", ['"a".owned', "own 101%"]),
        ({"a": "owned = 1, lend = true", "a/b": ""}, "E08", ['"a".lend', "only for leaves"]),
        ({"a": "lend = true"}, "E08", ["lends but owns 0"]),
        ({"a": "owned = 2, lend = true, lend_limit = 3"}, "E09", ["lend_limit: 3", "owned, 2"]),
        ({"a": "owned = 2, limit = 1"}, "E09", ["limit: 1", "less than owned"]),
        ({"a": "borrow_limit = 1"}, "E09", ["requires borrow = true"]),
        (
            {"a": 'owned = 2, lend = true, lend_max_grace = "1s"', "b": "borrow = true"},
            "E10",
            ["lend_max_grace", "b 30s"],
        ),
        ({"a": "share_ratio = -1"}, "E11", ["share_ratio: -1"]),
        ({"a": "share_ratio = nan"}, "E11", ["share_ratio: nan"]),
        ({"a": "owned = true"}, "E11", ["owned: true"]),
        ({"a": "owned = 1.5"}, "E11", ["owned: 1.5", "whole number of slots"]),
        ({"a": 'owned = "cpus:1"'}, "E11", ["whole number of slots"]),
        ({"a": 'reclaim_grace = "soon"'}, "E11", ["soon", "duration"]),
        ({"a": "", "a/b": "share_ratio = 0"}, "W03", ["share equally"]),
        (
            {"a": 'owned = 2, lend = true, return_within = "20s"', "b": "borrow = true"},
            "W05",
            ["41 s", "grace of b 30"],
        ),
    ],
)
def test_invalid_plan_consumer_setting_reports_its_code_path_and_value(consumers, code, words):
    ((found, message),) = problems(plan_text(consumers))
    assert found == code
    assert [word for word in words if word not in message] == [], message


@pytest.mark.parametrize(
    ("rest", "code", "text"),
    [
        ('announce = "10m"', "E11", "not supported"),
        ('reclaim_on = "registered"', "E11", "must be one of hungry, stated"),
        (group("x", 'hosts = ["n[1-3]"]') + group("y", 'hosts = ["n3"]'), "E04", "n3"),
        (group("x", "") + group("y", 'hosts = ["n3"]'), "E04", "can have no agents"),
        (group("x", 'hosts = ["n[1-999999]"]'), "E11", "at most 100000 hosts"),
        (group("x", "where = '__import__(\"os\") == 1'"), "E11", "may contain only"),
        (group("x", 'where = "cpus"'), "E11", "must be a condition"),
        (interval("x", "08:00", "16:00") + interval("y", "15:00", "01:00"), "E12", "overlaps"),
        (interval("x", "22:00", "02:00") + interval("y", "01:00", "03:00"), "E12", "overlaps"),
        (interval("x", "08:00", "08:05"), "E14", "lasts 5m"),
        (interval("x", "25:00", "08:00"), "E11", "25:00"),
        (interval("x", "08:00", "09:00", rows='{ path = "a", limit = 1 }'), "E09", 'interval "x"'),
        ("name = 2", "E00", "line"),
    ],
)
def test_invalid_plan_option_group_or_interval_reports_its_error_code(rest, code, text):
    ((found, message),) = problems(plan_text({"a": "owned = 2"}, rest))
    assert (found, text in message) == (code, True), message


@pytest.mark.parametrize("zone", ["CET+1", "localtime", "../etc/passwd", ""])
def test_plan_time_zone_must_be_an_iana_name(zone):
    assert [code for code, _ in problems(plan_text({"a": ""}, zone=zone))] == ["E13"]


def test_plan_interval_boundary_in_a_dst_gap_is_a_warning():
    text = plan_text({"a": ""}, interval("x", "02:30", "06:00"), zone="Europe/Berlin")
    ((code, message),) = problems(text)
    assert code == "W06"
    assert "does not exist on 2026-03-29; the interval starts at 03:00" in message


def test_all_plan_problems_are_listed_and_loading_raises_the_first():
    text = plan_text({"a": "rank = -1", "b": "lend = 1"})
    assert len(problems(text)) == 2
    with pytest.raises(InvalidValue, match=r'consumer "a"\.rank: -1: .*\(E11; 1 more\)'):
        parser.load(text)


@pytest.mark.parametrize(("options", "codes"), [("", ["E07"]), ("overcommit = true", ["W04"])])
def test_plan_ownership_above_cluster_capacity_requires_the_overcommit_option(options, codes):
    plan = load_plan({"a": "owned = 5"}, options)
    found = checks.check(plan, {"all": checks.Capacity((4,), 1)}, 0.0).problems
    assert [each.code for each in found] == codes


def test_toml_syntax_error_names_the_line():
    with pytest.raises(InvalidValue, match=r"^the plan: is not valid TOML.*line 2"):
        parser.load("schema = 1\n= 2")


def test_oversized_or_deeply_nested_plan_is_rejected():
    assert "must be at most" in problems("#" * (parser.MAX_BYTES + 1))[0][1]
    assert "at most 16 parts" in problems(plan_text({"/".join("a" * 17): ""}))[0][1]
    assert problems("a = " + "[" * 5000)[0][0] == "E00"


def test_plan_diff_lists_changed_values_and_ignores_formatting():
    text = MEGOS.read_text()
    assert diff.compare(megos(), parser.load("# A note.\n" + text.replace(", ", ","))) == []
    changed = text.replace('to = "16:00"', 'to = "15:00"').replace("ConsA2", "ConsA3")
    found = diff.compare(megos(), parser.load(changed))
    assert ('interval "office"', "to", "16:00", "15:00") in found
    assert ('consumer "Mesos/DeptA/ConsA2"', "", "defined", "") in found
    assert ('consumer "Mesos/DeptA/ConsA3"', "share_ratio", "", "4") in found


def test_plan_diff_reports_a_change_in_consumer_order():
    (change,) = diff.compare(load_plan({"a": "", "b": ""}), load_plan({"b": "", "a": ""}))
    assert change.key == "consumer order"


def test_quoted_numbers_and_booleans_give_the_same_plan_as_bare_ones():
    def plan(quote):
        settings = (
            "owned = '4', lend = 'true', rank = '2', share_ratio = '1.5', limit = {hosts='3'}"
        )
        text = plan_text({"a": settings}, "deadband = '0.1'").replace("schema = 1", "schema = '1'")
        return parser.load(text.replace("'", quote))

    assert plan('"').consumers == plan("").consumers
    assert plan('"').rules == plan("").rules


def test_non_breaking_space_in_a_plan_is_named():
    [(code, message)] = problems(plan_text({"a": "owned =\xa04"}))
    assert (code, "non-breaking" in message) == ("E00", True)
