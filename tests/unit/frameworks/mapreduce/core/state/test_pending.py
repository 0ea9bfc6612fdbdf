from frameworks.mapreduce.core.state.pending import PendingTasks, level_of


def waiting(*hosts: tuple[str, ...]) -> PendingTasks:
    made = PendingTasks(len(hosts), lambda task: hosts[task])
    for task in range(len(hosts)):
        made.add(task)
    return made


def test_pending_task_lookup_returns_the_most_local_task_within_the_allowed_level():
    made = waiting(("a",), ("b",), ("c", "a"))
    assert made.find(["a"], set(), "host") == (0, "host")
    made.take(0)
    assert made.find(["a"], set(), "host") == (2, "host")
    made.take(2)
    assert made.find(["a"], set(), "host") is None
    assert made.find(["a"], {"b"}, "host") is None
    assert made.find(["a"], {"b"}, "rack") == (1, "rack")
    assert made.find(["a"], set(), "rack") is None
    assert made.find(["a"], set(), "any") == (1, "any")
    made.take(1)
    assert made.find(["b"], set(), "any") is None
    assert made.count == 0


def test_task_without_input_hosts_is_eligible_on_any_host():
    made = waiting((), ("b",))
    assert not made.all_prefer_locality
    assert made.find(["a"], set(), "host") == (0, "any")
    made.take(0)
    assert made.all_prefer_locality


def test_task_requeued_at_the_front_is_found_first_and_counted_once():
    made = waiting((), (), ())
    made.take(2)
    made.add(2, first=True)
    made.add(2, first=True)
    assert made.find([], set(), "any") == (2, "any")
    assert made.count == 3


def test_task_awaiting_a_retry_is_returned_by_the_retry_lookup_not_the_locality_lookup():
    made = waiting(("a",), ("a",))
    made.take(0)
    made.add_retry(0)
    assert made.find_retry(lambda task: False) is None
    assert made.find_retry(lambda task: True) == 0
    # A task that awaits a retry is no longer in the locality queues.
    assert made.find(["a"], set(), "any") == (1, "host")
    assert not made.only_retries()
    made.take(1)
    assert made.only_retries()
    assert made.find(["a"], set(), "any") is None
    made.take(0)
    assert not made.only_retries()


def test_retried_task_that_is_lost_returns_to_the_locality_queue():
    made = waiting(("a",))
    made.take(0)
    made.add_retry(0)
    made.find(["a"], set(), "any")
    made.take(0)
    made.add(0, first=True)
    assert made.find(["a"], set(), "host") == (0, "host")


def test_drain_returns_all_pending_tasks_and_empties_the_queue():
    made = waiting((), ("a",), ())
    made.take(0)
    assert made.drain() == [1, 2]
    assert (made.count, made.find(["a"], set(), "any")) == (0, None)
    made.add(1)
    assert made.find(["a"], set(), "host") == (1, "host")


def test_pending_task_host_filter_returns_only_agents_that_hold_pending_input():
    made = waiting(("a", "b"), ("elsewhere",))
    assert made.hosts_among({"a": "agent 1", "x": "agent 2"}) == {"agent 1"}
    many = {f"h{n}": f"agent {n}" for n in range(9)} | {"b": "agent b"}
    assert made.hosts_among(many) == {"agent b"}


def test_task_locality_is_classified_as_host_rack_or_any():
    racks = {"a": "r1", "b": "r1", "c": "r2"}
    assert level_of(["a"], ["x", "a"], "r1", racks) == "host"
    assert level_of(["a"], ["b"], "r1", racks) == "rack"
    assert level_of(["a"], ["c"], "r2", racks) == "any"
    assert level_of(["unknown"], ["c"], "", {}) == "any"
