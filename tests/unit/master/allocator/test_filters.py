from itertools import count

from master.allocator.filters import MAX_PER_AGENT, Filters, FilterTable, blocked_until
from mesos_py.allocation import Refusal
from mesos_py.resources import Resources

NOW = 100.0


def refusal(until_s: float, text: str = "cpus:4", agent_id: str = "a") -> Refusal:
    return Refusal("f", "*", agent_id, Resources.parse(text), until_s)


def until(book: FilterTable, text: str, now_s: float = NOW) -> float | None:
    return blocked_until(book.get("a", []), Resources.parse(text), now_s)


def test_filter_blocks_the_declined_resources_and_subsets_only():
    filters, book = Filters(), {}
    filters.add(book, refusal(110))
    assert until(book, "cpus:4") == 110
    assert until(book, "cpus:1") == 110
    assert until(book, "cpus:4.001") is None
    assert until(book, "cpus:1;mem:1") is None


def test_decline_filter_blocks_the_same_resources_object_that_was_declined():
    bundle = Resources.of(cpus=1)
    assert blocked_until([Refusal("f", "*", "a", bundle, 110)], bundle, NOW) == 110


def test_resources_stay_blocked_until_the_last_covering_filter_expires():
    filters, book = Filters(), {}
    filters.add(book, refusal(110, "cpus:4"))
    filters.add(book, refusal(120, "cpus:2"))
    filters.add(book, refusal(115, "cpus:3"))
    assert until(book, "cpus:1") == 120
    assert until(book, "cpus:3") == 115
    assert until(book, "cpus:4") == 110
    assert until(book, "cpus:1", now_s=120) is None


def test_decline_filter_covered_by_another_is_not_stored():
    filters, book = Filters(), {}
    filters.add(book, refusal(120, "cpus:4"))
    filters.add(book, refusal(110, "cpus:4"))
    filters.add(book, refusal(110, "cpus:2"))
    assert len(filters) == 1
    filters.add(book, refusal(130, "cpus:8"))
    assert [item.until_s for item in book["a"]] == [130]
    assert len(filters) == 1


def test_short_decline_filter_on_more_resources_coexists_with_a_long_one_on_fewer():
    filters, book = Filters(), {}
    filters.add(book, refusal(120, "cpus:2"))
    filters.add(book, refusal(110, "cpus:4"))
    assert until(book, "cpus:4") == 110
    assert until(book, "cpus:2") == 120


def test_earliest_expiring_decline_filter_is_evicted_at_the_per_agent_limit():
    filters, book = Filters(), {}
    for number in range(MAX_PER_AGENT):
        assert not filters.add(book, refusal(110 + number, f"cpus:{100 - number}"))
    assert filters.add(book, refusal(500, "cpus:1"))
    assert len(book["a"]) == len(filters) == MAX_PER_AGENT
    assert min(item.until_s for item in book["a"]) == 111
    assert until(book, "cpus:100") is None


def test_decline_filter_expiry_removes_only_expired_filters():
    filters, book = Filters(), {}
    filters.add(book, refusal(110, "cpus:4"))
    filters.add(book, refusal(120, "cpus:2"))
    filters.add(book, refusal(115, "cpus:9", agent_id="b"))
    assert filters.due(109.9) == []
    assert [item.until_s for item in filters.due(115)] == [110, 115]
    assert set(book) == {"a"}
    assert filters.next_end_s() == 120
    assert [item.until_s for item in filters.due(1000)] == [120]
    assert book == {}
    assert filters.next_end_s() is None
    assert len(filters) == 0


def test_cleared_filters_and_dropped_agents_schedule_no_expiry():
    filters, mine, yours = Filters(), {}, {}
    filters.add(mine, refusal(110))
    filters.add(mine, refusal(120, agent_id="b"))
    filters.add(yours, refusal(130))
    filters.clear(mine)
    assert filters.next_end_s() == 130
    filters.drop_agent("a", [mine, yours])
    assert filters.next_end_s() is None
    assert filters.due(1000) == []
    assert len(filters) == 0


def test_decline_filter_added_again_after_clear_expires_only_once():
    filters, book = Filters(), {}
    same = refusal(110)
    filters.add(book, same)
    filters.clear(book)
    filters.add(book, same)
    assert filters.due(110) == [same]
    assert len(filters) == 0


def test_expiry_heap_does_not_grow_with_removed_decline_filters():
    filters, book = Filters(), {}
    moment = count(1000)
    for _ in range(5000):
        filters.add(book, refusal(next(moment)))
    assert len(filters) == 1
    assert len(filters._heap) < 300  # only visible internally
    for number in range(3000):
        filters.add(book, refusal(next(moment), agent_id=f"a{number}"))
    for number in range(3000):
        filters.drop_agent(f"a{number}", [book])
    assert len(filters._heap) < 300
    assert filters.next_end_s() == 5999


def test_agent_index_lists_only_the_tables_that_still_have_a_filter():
    filters = Filters()
    expired, cleared, dropped, kept = tables = [{} for _ in range(4)]
    for table in tables:
        filters.add(table, refusal(110 if table is expired else 120))
    filters.due(110)
    filters.clear(cleared)
    filters.drop_agent("a", [dropped, cleared])
    assert (filters.tables_on("a"), filters.tables_on("b")) == ([kept], [])
