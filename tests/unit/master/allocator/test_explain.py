import re

from master.allocator.drf import DrfAllocator
from mesos_py.allocation import AllocatorOptions, Skip
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.testing.allocator_harness import AllocatorHarness, RaisingConstraint, only_hosts


def harness(**options) -> AllocatorHarness:
    chosen = AllocatorOptions(**options)
    return AllocatorHarness(DrfAllocator(chosen), chosen)


def explained_skips(h: AllocatorHarness, framework_id: str = "f") -> list[Skip]:
    return h.allocator.explain(framework_id, h.cluster, h.now_s)


def test_explain_reports_a_decline_filter_with_its_remaining_time():
    h = harness()
    h.framework("f")
    h.agent("a")
    h.decline(h.cycle()[0], seconds=5)
    h.advance(1.8)
    assert explained_skips(h) == [
        Skip(
            "filtered",
            "a: declined by the framework itself, offered again in 3.2 s or when more is free",
            "a",
        )
    ]


def test_explain_quotes_the_excluding_constraint():
    h = harness()
    h.framework("f", constraints={"*": only_hosts("b", "c")})
    h.agent("a")
    (skip,) = explained_skips(h)
    assert skip.code == "constraint"
    assert "hostname equals b or hostname equals c" in skip.message


def test_explain_reports_free_resources_and_the_minimum_offer():
    h = harness(min_offer=(Resources.of(cpus=2), Resources.of(mem=64)))
    h.framework("f")
    h.agent("a", "cpus:1;mem:32")
    (skip,) = explained_skips(h)
    assert skip.message == "a: cpus:1;mem:32 is free; the minimum offer is cpus:2 or mem:64"


def test_explain_names_the_largest_holders_when_nothing_is_free():
    h = harness()
    h.framework("f")
    h.framework("g")
    h.agent("a", "cpus:4;mem:400")
    h.agent("b", "cpus:4;mem:400")
    h.cycle()
    h.use(h.held[0], "cpus:1;mem:10")
    h.decline(h.held[1])
    for name in ("b", "a"):
        if h.cluster.free(name):
            h.cycle()
    skips = explained_skips(h)
    assert {skip.code for skip in skips} == {"nothing-free"}
    assert {skip.agent_id for skip in skips} == {"a", "b"}
    assert "the framework itself cpus:" in skips[0].message
    assert "'G' (g) cpus:" in skips[0].message


def test_outranked_explanation_compares_framework_shares():
    h = harness()
    h.framework("f")
    h.agent("a", "cpus:2;mem:100")
    h.cycle()
    h.framework("g")
    h.agent("b", "cpus:8;mem:100")
    (skip,) = [skip for skip in explained_skips(h) if skip.code == "outranked"]
    assert skip.message == "b: framework 'G' (g) comes first: usage 0.0% against 50.0%"
    assert skip.agent_id == "b"
    assert explained_skips(h, "g") == []


def test_outranked_explanation_compares_role_shares():
    h = harness(policies={"r": RolePolicy(weight=2.0)})
    h.framework("f", "r")
    h.agent("a")
    h.cycle()
    h.framework("g", "s")
    h.agent("b")
    (skip,) = [skip for skip in explained_skips(h) if skip.code == "outranked"]
    assert "framework 'G' (g) in role 's' comes first: usage 0.0% against 25.0%" in skip.message


def test_outranked_explanation_mentions_equal_shares():
    h = harness()
    h.framework("f")
    h.framework("e")
    h.agent("a")
    (skip,) = explained_skips(h)
    assert "the same usage, 0.0%" in skip.message


def test_explain_groups_agents_with_the_same_reason():
    h = harness()
    h.framework("f", constraints={"*": only_hosts("nowhere")})
    for number in range(50):
        h.agent(f"a{number}")
    (skip,) = explained_skips(h)
    assert skip.message.startswith("50 agents (a0, a1, a2, ...): excluded by")
    assert skip.agent_id == ""


def test_explain_truncates_many_similar_reasons_with_a_count():
    h = harness()
    h.framework("f", min_free={"*": [Resources.of(cpus=1000)]})
    for number in range(50):
        h.agent(f"a{number}", f"cpus:{number + 1}")
    skips = explained_skips(h)
    assert len(skips) == 21
    assert skips[-1] == Skip("too-small", "30 more agents for similar reasons")


def test_truncated_explain_output_counts_the_omitted_agents():
    h = harness()
    h.framework("f", min_free={"*": [Resources.of(cpus=1000)]})
    for number in range(25):
        h.agent(f"a{number}", f"cpus:{number + 1}")
    for number in range(10):
        h.agent(f"b{number}", "cpus:500")
    assert explained_skips(h)[-1].message.startswith("15 more agents")


def test_explain_names_the_role_for_a_multi_role_framework():
    h = harness()
    h.framework("f", "r", "s", suppressed=frozenset({"s"}))
    h.agent("a")
    h.decline(h.cycle()[0], seconds=60)
    first, second = explained_skips(h)
    assert first.code == "suppressed"
    assert "'s'" in first.message
    assert second.code == "filtered"
    assert "role 'r': declined" in second.message


def test_explain_reports_role_independent_reasons_once():
    h = harness()
    h.framework("f", "r", "s")
    h.agent("a", active=False)
    assert [skip.code for skip in explained_skips(h)] == ["inactive"]


def test_explain_reports_gpu_only_agents():
    h = harness()
    h.framework("f")
    h.agent("a", "cpus:1;gpus:2")
    (skip,) = explained_skips(h)
    assert skip.code == "gpu-only"


def test_explain_reports_a_raising_constraint_without_recording_a_failure():
    h = harness()
    h.framework("f", constraints={"*": RaisingConstraint(())})
    h.agent("a")
    (skip,) = explained_skips(h)
    assert skip.code == "error"
    assert "constraint failed" in skip.message
    assert h.allocator.failures() == {}


def test_explain_survives_cluster_view_errors_and_reports_them():
    class Flaky:
        def __init__(self, cluster):
            self.cluster = cluster

        def free(self, agent_id):
            if agent_id == "b":
                raise OSError("not now")
            return self.cluster.free(agent_id)

        def held(self, framework_id, role):
            if framework_id == "g":
                raise OSError("not now")
            return self.cluster.held(framework_id, role)

        def __getattr__(self, name):
            return getattr(self.cluster, name)

    h = harness()
    h.agent("a")
    h.framework("f")
    h.cycle()
    h.framework("g")
    h.agent("b")
    skips = h.allocator.explain("f", Flaky(h.cluster), h.now_s)
    assert {skip.code: skip.agent_id for skip in skips} == {"nothing-free": "a", "error": "b"}


def test_explain_reports_no_skips_for_a_framework_that_would_be_offered_an_agent():
    h = harness()
    h.framework("e")
    h.framework("f")
    h.agent("a")
    h.agent("b")
    assert explained_skips(h) == []


def test_explain_messages_contain_no_line_breaks_or_object_addresses():
    h = harness()
    h.framework("f", constraints={"*": only_hosts("b")})
    h.agent("a")
    for skip in explained_skips(h):
        assert not re.search(r"\n|0x[0-9a-f]{6}", skip.message)


def test_skipped_offers_are_counted_by_role_and_reason():
    h = harness()
    h.framework("picky", "r", "s", constraints={"r": only_hosts("elsewhere")})
    h.framework("busy", "t")
    h.suppress("picky", "s")
    h.agent("a")
    (grant,) = h.cycle()
    (reported,) = h.allocator.passed_over("picky")
    assert (reported.role, reported.code, reported.count, reported.agent_id) == (
        "r",
        "constraint",
        1,
        "a",
    )
    assert reported.last_s == h.now_s
    h.advance(1.0)
    h.give_back(grant)
    h.agent("b")
    h.cycle()
    (reported,) = h.allocator.passed_over("picky")
    assert (reported.count, reported.last_s) == (3, h.now_s)
    assert list(h.allocator.passed_over("nobody")) == []


def test_explain_does_not_change_the_skipped_offer_counters():
    h = harness()
    h.framework("picky", constraints={"*": only_hosts("elsewhere")})
    h.agent("a")
    for _ in range(3):
        assert h.allocator.explain("picky", h.cluster, h.now_s)
    assert list(h.allocator.passed_over("picky")) == []


def test_explain_reports_an_unreachable_agent_as_unreachable_not_inactive():
    h = harness()
    h.agent("gone")
    h.framework("f")
    h.change_agent("gone", active=False, reachable=False)
    (skip,) = h.allocator.explain("f", h.cluster, h.now_s)
    assert (skip.code, skip.agent_id) == ("unreachable", "gone")
