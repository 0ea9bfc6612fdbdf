import pytest

from master.allocator.roles import Contender, Roster
from master.allocator.sorter import DrfSorter, Shares, dominant
from mesos_py.allocation import AllocatorOptions, FrameworkRow, Grant
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.testing.allocator_harness import BookedCluster

TOTAL = Resources.parse("cpus:100;mem:1000;disk:10")


class Stage:
    """A roster and a cluster from which to build rankings."""

    def __init__(self, unfair: frozenset[str] = frozenset(), **weights: float) -> None:
        self.roster = Roster(
            AllocatorOptions(policies={r: RolePolicy(weight=w) for r, w in weights.items()})
        )
        self.cluster = BookedCluster()
        self.cluster.add_agent("a", TOTAL)
        self.unfair = unfair
        self.failed: dict[str, Exception] = {}

    def framework(self, framework_id: str, *roles: str) -> None:
        self.roster.change(FrameworkRow(framework_id, framework_id, roles or ("*",)))

    def holds(self, framework_id: str, text: str, role: str = "*") -> None:
        self.cluster.hold(Grant(framework_id, role, "a", Resources.parse(text)))

    def contender(self, framework_id: str, role: str = "*") -> Contender:
        found = self.roster.contender(framework_id, role)
        assert found is not None
        return found

    def ranking(self) -> DrfSorter:
        shares = Shares(self.cluster.cluster_total(), self.unfair)
        on_failure = self.failed.__setitem__
        return DrfSorter(self.roster.root, self.cluster, shares, 1000, on_failure)


def order(ranking: DrfSorter, only: list[Contender] | None = None) -> list[str]:
    return [contender.framework_id for contender in ranking.walk(only)]


def test_dominant_share_is_the_largest_resource_share_divided_by_weight():
    shares = Shares({"cpus": 10_000, "mem": 1_000_000}, ())
    assert shares.of({"cpus": 2_000, "mem": 500_000}) == 0.5
    assert shares.of({"cpus": 2_000, "mem": 500_000}, weight=2.0) == 0.25
    assert shares.of({}) == 0.0


def test_resources_absent_from_the_cluster_do_not_count_towards_shares():
    shares = Shares({"cpus": 10_000, "gone": 0}, ())
    assert shares.of({"gone": 5, "other": 7, "cpus": 1_000}) == 0.1


def test_resources_marked_unfair_do_not_count_towards_shares():
    shares = Shares({"cpus": 10_000, "gpus": 1_000}, {"gpus"})
    assert shares.of({"cpus": 1_000, "gpus": 1_000}) == 0.1


def test_equal_weighted_shares_compare_equal_despite_float_rounding():
    # 0.3 / 3 is not 0.1 in floats; 3 / (10 * 3) and 1 / 10 are the same number.
    shares = Shares({"cpus": 10_000}, ())
    assert shares.of({"cpus": 3_000}, weight=3.0) == shares.of({"cpus": 1_000})


def test_dominant_share_of_no_resources_is_zero():
    assert dominant({}, {"cpus": 1.0}) == 0.0


def test_framework_with_the_lowest_share_comes_first_in_drf_order():
    stage = Stage()
    for name, text in (("f", "cpus:20"), ("g", "mem:100"), ("h", "cpus:1;mem:300")):
        stage.framework(name)
        stage.holds(name, text)
    assert order(stage.ranking()) == ["g", "f", "h"]


def test_drf_order_is_by_role_share_and_then_by_framework_share():
    stage = Stage()
    for name, role, text in (
        ("f", "r", "cpus:1"),
        ("g", "r", "cpus:50"),
        ("h", "s", "cpus:30"),
        ("i", "s", "cpus:10"),
    ):
        stage.framework(name, role)
        stage.holds(name, text, role)
    assert order(stage.ranking()) == ["i", "h", "f", "g"]


def test_weights_divide_the_shares_of_roles():
    stage = Stage(r=10.0)
    for name, role, text in (("f", "r", "cpus:50"), ("g", "s", "cpus:6")):
        stage.framework(name, role)
        stage.holds(name, text, role)
    ranking = stage.ranking()
    assert order(ranking) == ["f", "g"]
    why = ranking.explain_rank(stage.contender("g", "s"), stage.contender("f", "r"))
    assert why == "usage 5.0% against 6.0%"


def test_resources_of_departed_frameworks_count_towards_their_roles_share():
    stage = Stage()
    stage.framework("f", "r")
    stage.framework("g", "s")
    stage.holds("left", "cpus:10", "r")
    stage.holds("g", "cpus:5", "s")
    assert order(stage.ranking()) == ["g", "f"]


def test_multi_role_framework_is_ranked_once_per_role():
    stage = Stage()
    stage.framework("f", "r", "s")
    stage.holds("f", "cpus:10", "r")
    assert [one.role for one in stage.ranking().walk()] == ["s", "r"]


def test_drf_framework_ties_are_broken_by_decline_then_last_grant_then_name():
    stage = Stage()
    for name in ("a", "b", "c", "d", "e"):
        stage.framework(name)
    stage.contender("a").declined = True
    stage.contender("b").granted_at = 7
    stage.contender("c").granted_at = 3
    assert order(stage.ranking()) == ["d", "e", "c", "b", "a"]


def test_drf_role_ties_are_broken_by_decline_and_then_by_last_grant():
    stage = Stage()
    for name, roles in (("a", "r"), ("b", "r"), ("c", "s"), ("d", "t"), ("e", "u")):
        stage.framework(name, roles)
    stage.contender("a", "r").declined = True
    stage.contender("c", "s").declined = True
    stage.roster.roles["r"].granted_at = 9
    stage.roster.roles["u"].granted_at = 5
    assert order(stage.ranking()) == ["d", "e", "b", "a", "c"]


def test_resource_grant_moves_the_framework_and_its_role_back_in_drf_order():
    stage = Stage()
    for name, role in (("f", "r"), ("g", "r"), ("h", "s")):
        stage.framework(name, role)
    ranking = stage.ranking()
    assert order(ranking) == ["f", "g", "h"]
    ranking.charge(stage.contender("f", "r"), Resources.of(cpus=10))
    assert order(ranking) == ["h", "g", "f"]
    ranking.charge(stage.contender("h", "s"), Resources.of(cpus=5))
    ranking.charge(stage.contender("h", "s"), Resources.of(mem=200))
    assert order(ranking) == ["g", "f", "h"]
    why = ranking.explain_rank(stage.contender("h", "s"), stage.contender("f", "r"))
    assert why == "usage 10.0% against 20.0%"
    why = ranking.explain_rank(stage.contender("f", "r"), stage.contender("g", "r"))
    assert why == "usage 0.0% against 10.0%"


def test_granting_only_ports_moves_a_framework_behind_others_of_equal_share():
    stage = Stage()
    for name in ("f", "g"):
        stage.framework(name)
    ranking = stage.ranking()
    ranking.charge(stage.contender("f"), Resources.of(ports=[(1, 9)]))
    assert order(ranking) == ["g", "f"]
    ranking.charge(stage.contender("g"), Resources.of(ports=[(10, 19)]))
    assert order(ranking) == ["f", "g"]


def test_drf_sorter_records_a_grant_without_modifying_cluster_or_framework_state():
    stage = Stage()
    stage.framework("f")
    stage.holds("f", "cpus:10")
    before = dict(stage.cluster.held("f", "*"))
    stage.ranking().charge(stage.contender("f"), Resources.of(cpus=10))
    assert stage.cluster.held("f", "*") == before
    assert stage.cluster.held_under("*") == before
    assert stage.contender("f").granted_at == 0


@pytest.mark.parametrize("others", [2, 100])
def test_ranking_a_subset_of_frameworks_keeps_their_relative_order(others):
    stage = Stage()
    for name, role in (("f", "r"), ("g", "s"), ("h", "r"), ("i", "s")):
        stage.framework(name, role)
    for number in range(others):
        stage.framework(f"other{number}", "s")
    stage.holds("f", "cpus:3", "r")
    stage.holds("g", "cpus:2", "s")
    wanted = [stage.contender(*pair) for pair in (("f", "r"), ("g", "s"), ("h", "r"), ("i", "s"))]
    assert order(stage.ranking(), wanted) == ["i", "g", "h", "f"]
    assert order(stage.ranking(), wanted[:1]) == ["f"]


def tree(*members: str, **weights: float) -> Stage:
    """Build a stage from frameworks given as "name role" or "name role resources".

    In the keywords for role weights, "_" stands for a slash.
    """
    stage = Stage()
    for role, weight in weights.items():
        stage.roster.set_policy(role.replace("_", "/"), RolePolicy(weight=weight))
    for member in members:
        name, role, *held = member.split()
        stage.framework(name, role)
        for text in held:
            stage.holds(name, text, role)
    return stage


def test_only_sibling_roles_are_compared_by_share():
    # b/x holds less than a/x or a/y, but b holds more than a.
    stage = tree("f a/x cpus:10", "g a/y cpus:12", "h b/x cpus:1", "i b/y cpus:29")
    assert order(stage.ranking()) == ["f", "g", "h", "i"]


def test_subrole_usage_counts_for_all_ancestor_roles():
    stage = tree("f a/b/c cpus:3", "g a/b/d cpus:3", "h a/e cpus:5", "i z cpus:10")
    assert order(stage.ranking()) == ["i", "h", "f", "g"]


def test_weights_apply_only_among_siblings_including_roles_without_frameworks():
    stage = tree("f a/x cpus:30", "g b/y cpus:20", "h b/z cpus:1", a=2.0, b_y=100.0)
    assert order(stage.ranking()) == ["f", "g", "h"]


def test_frameworks_of_a_parent_role_compete_with_its_subroles_as_one_of_weight_1():
    stage = tree("f a cpus:4", "g a cpus:2", "h a/b cpus:5", "i a/c cpus:7", a=50.0)
    assert order(stage.ranking()) == ["h", "g", "f", "i"]


def test_frameworks_of_a_role_without_active_subroles_are_ranked_by_their_own_share():
    stage = tree("f a cpus:4", "g a cpus:2", "h b cpus:20")
    stage.holds("left", "cpus:10", "a/gone")
    assert order(stage.ranking()) == ["g", "f", "h"]


def test_resource_grant_lowers_the_drf_rank_of_every_role_on_the_path():
    stage = tree("f a/b/c", "g a/b/d", "h a/e", "i z")
    ranking = stage.ranking()
    assert order(ranking) == ["f", "g", "h", "i"]
    ranking.charge(stage.contender("f", "a/b/c"), Resources.of(cpus=10))
    assert order(ranking) == ["i", "h", "g", "f"]
    ranking.charge(stage.contender("i", "z"), Resources.of(cpus=15))
    assert order(ranking) == ["h", "g", "f", "i"]
    ranking.charge(stage.contender("h", "a/e"), Resources.of(cpus=4))
    assert order(ranking) == ["h", "g", "f", "i"]
    ranking.charge(stage.contender("h", "a/e"), Resources.of(cpus=1))
    assert order(ranking) == ["i", "h", "g", "f"]


def test_drf_order_reflects_a_grant_made_before_the_order_is_first_read():
    stage = tree("f a/b", "g a/c", "h z cpus:5")
    ranking = stage.ranking()
    ranking.charge(stage.contender("f", "a/b"), Resources.of(cpus=10))
    assert order(ranking) == ["h", "g", "f"]


def test_drf_role_ties_are_broken_by_declines_and_grants_in_subroles():
    stage = tree("f a/x/1", "g a/y/1", "h a/z/1", "i a/z/2", "j a")
    stage.contender("f", "a/x/1").declined = True
    stage.contender("h", "a/z/1").declined = True
    stage.roster.granted(stage.contender("g", "a/y/1"), 5)
    stage.roster.granted(stage.contender("i", "a/z/2"), 3)
    assert order(stage.ranking()) == ["j", "i", "h", "g", "f"]


@pytest.mark.long
def test_sorter_does_not_overflow_the_stack_on_a_role_a_thousand_levels_deep():
    stage = tree("f " + "/".join("x" * 1000) + " cpus:1", "g x", "h z cpus:1")
    ranking = stage.ranking()
    assert order(ranking) == ["g", "f", "h"]
    contender = stage.contender("f", "/".join("x" * 1000))
    ranking.charge(contender, Resources.of(cpus=1))
    assert order(ranking) == ["h", "g", "f"]


@pytest.mark.parametrize("others", [2, 200])
def test_ranking_a_subset_of_a_role_tree_keeps_the_relative_order(others):
    members = ["f a/b/c cpus:3", "g a/b cpus:5", "h a cpus:1", "i z cpus:10", "j a/b/d cpus:1"]
    stage = tree(*members, *(f"other{number} a/b/c cpus:0.001" for number in range(others)))
    pairs = [member.split()[:2] for member in members]
    wanted = [stage.contender(*pair) for pair in pairs]
    assert order(stage.ranking(), wanted) == ["i", "h", "j", "f", "g"]


@pytest.mark.parametrize(
    ("mine", "theirs", "why"),
    [
        (("f", "a/x"), ("g", "a/y"), "usage 2.0% against 10.0%"),
        (("f", "a/x"), ("h", "b/x"), "usage 5.0% against 12.0%, comparing role 'b' and role 'a'"),
        (("g", "a/y"), ("i", "b/y"), "usage 5.0% against 12.0%, comparing role 'b' and role 'a'"),
        (("f", "a/x"), ("j", "a"), "usage 0.0% against 10.0%"),
        (("h", "b/x"), ("k", "b/x"), "usage 0.0% against 5.0%"),
        (("i", "b/y"), ("l", "b/y"), "the same usage, 0.0%, and waiting longer"),
    ],
)
def test_explain_rank_compares_shares_where_the_role_paths_diverge(mine, theirs, why):
    members = ("f a/x cpus:10", "g a/y cpus:2", "h b/x cpus:5", "i b/y", "j a", "k b/x", "l b/y")
    stage = tree(*members)
    assert stage.ranking().explain_rank(stage.contender(*mine), stage.contender(*theirs)) == why


def test_role_and_framework_ranks_are_relative_to_siblings():
    stage = tree("f a/x cpus:10", "g a/y cpus:2", "h b", "i a cpus:1", "j a cpus:2")
    stage.framework("k", "c")
    stage.roster.change(FrameworkRow("k", "k", ("c",), active=False))
    assert stage.ranking().positions() == {
        ("b", ""): (1, 2),
        ("a", ""): (2, 2),
        ("a/y", ""): (1, 3),
        ("a/x", ""): (3, 3),
        ("a", "i"): (1, 2),
        ("a", "j"): (2, 2),
        ("a/x", "f"): (1, 1),
        ("a/y", "g"): (1, 1),
        ("b", "h"): (1, 1),
    }


def test_usage_lookup_error_for_a_subrole_excludes_only_its_subtree_from_the_ranking():
    stage = tree("f a/b/c", "g a/b", "h a", "i a/d", "j z")
    stage.cluster.held_under = _raising_for(  # type: ignore[method-assign]
        "a/b", stage.cluster.held_under
    )
    assert order(stage.ranking()) == ["h", "i", "j"]
    assert sorted(stage.failed) == ["f", "g"]
    for pair in (("f", "a/b/c"), ("g", "a/b")):
        ranking = stage.ranking()
        ranking.charge(stage.contender(*pair), Resources.of(cpus=1))
        assert order(ranking) == ["h", "i", "j"]
        why = ranking.explain_rank(stage.contender(*pair), stage.contender("h", "a"))
        assert why == "its record is valid"


def test_lookup_error_for_a_roles_own_usage_excludes_only_its_own_frameworks():
    stage = tree("f a/b", "g a", "h z")
    stage.cluster.held_by_role = _raising_for(  # type: ignore[method-assign]
        "a", stage.cluster.held_by_role
    )
    assert order(stage.ranking()) == ["f", "h"]
    assert list(stage.failed) == ["g"]


def test_framework_whose_usage_lookup_fails_is_excluded_from_the_ranking():
    stage = Stage()
    for name in "fghijklmnop":
        stage.framework(name)
    stage.cluster.held = _raising_for("f", stage.cluster.held)  # type: ignore[method-assign]
    assert order(stage.ranking()) == list("ghijklmnop")
    assert order(stage.ranking(), [stage.contender("f")]) == []
    assert list(stage.failed) == ["f"]


def test_role_whose_usage_lookup_fails_is_excluded_from_the_ranking():
    stage = Stage()
    for name in ("f", "g"):
        stage.framework(name, name)
    stage.cluster.held_under = _raising_for(  # type: ignore[method-assign]
        "f", stage.cluster.held_under
    )
    ranking = stage.ranking()
    assert order(ranking) == ["g"]
    for number in range(20):
        stage.framework(f"other{number}", "g")
    assert order(stage.ranking(), [stage.contender("f", "f")]) == []
    assert list(stage.failed) == ["f"]


def _raising_for(name, method):
    def held(first, *rest):
        if first == name:
            raise OSError("not now")
        return method(first, *rest)

    return held
