from frameworks.torque.core.planning import Capacity, Limits, Plan, plan
from frameworks.torque.core.records import Job, Size

PLENTY = Size(1000, 1_000_000)


def job(job_id: str = "1", cpus: int = 1, mem_mb: int = 100, **fields) -> Job:
    return Job(job_id, "n", "u", "waiting", cpus=cpus, mem_mb=mem_mb, **fields)


def room(name: str, cpus: int, mem_mb: int = 1000, most_s: float | None = None) -> Capacity:
    return Capacity(f"offer-{name}", name, name, Size(cpus, mem_mb), most_s)


def planned(jobs, there=None, rooms=(), **limits) -> Plan:
    given = {"nodes": 100, "size": PLENTY, "overhead": Size(0, 0), "one_per_agent": False}
    return plan(jobs, there or {}, rooms, Limits(**{**given, **limits}))


def starts(made: Plan) -> list[tuple[str, int, int]]:
    return [(s.capacity.hostname, s.size.cpus, s.size.mem_mb) for s in made.starts]


def test_batch_node_plan_is_empty_without_waiting_jobs():
    made = planned([], rooms=[room("a", 4)])
    assert made == Plan()


def test_batch_jobs_share_one_new_node_sized_for_all_of_them():
    jobs = [job("1", cpus=1), job("2", cpus=2)]
    made = planned(jobs, rooms=[room("a", 4), room("b", 4)])
    assert starts(made) == [("a", 3, 200)]
    assert made.unplaced == []


def test_existing_batch_nodes_are_used_before_new_ones():
    made = planned([job("1"), job("2")], there={"n": Size(1, 100)}, rooms=[room("a", 1)])
    assert made.used == {"n"}
    assert starts(made) == [("a", 1, 100)]


def test_multi_node_job_gets_distinct_nodes():
    made = planned([job(nodes=3)], there={"n": Size(8, 800)}, rooms=[room("a", 4), room("b", 4)])
    assert made.used == {"n"}
    assert starts(made) == [("a", 1, 100), ("b", 1, 100)]


def test_multi_node_job_gets_several_nodes_per_agent_when_agents_are_few():
    made = planned([job(nodes=3)], rooms=[room("a", 4), room("b", 1)])
    assert starts(made) == [("a", 1, 100), ("b", 1, 100), ("a", 1, 100)]


def test_unplaced_batch_job_takes_no_capacity_from_later_jobs():
    """Check that an unplaced job takes nothing from the jobs behind it."""
    jobs = [job("big", nodes=3, cpus=2), job("small", cpus=4)]
    made = planned(jobs, there={"n": Size(1, 800)}, rooms=[room("a", 4)])
    assert [each.job_id for each in made.unplaced] == ["big"]
    assert made.used == set()
    assert starts(made) == [("a", 4, 100)]


def test_thousands_of_identical_oversized_jobs_all_stay_unplaced():
    jobs = [job(str(number), cpus=9) for number in range(5000)]
    made = planned(jobs, rooms=[room("a", 8)])
    assert len(made.unplaced) == 5000


def test_array_job_is_placed_partially_on_the_available_capacity():
    made = planned([job(count=10)], rooms=[room("a", 4)])
    assert starts(made) == [("a", 4, 400)]
    assert len(made.unplaced) == 1


def test_job_needing_more_than_the_node_limit_is_not_placed():
    made = planned([job("1", nodes=2)], rooms=[room("a", 4)], nodes=1)
    assert starts(made) == []
    assert len(made.unplaced) == 1


def test_batch_node_plan_stays_within_the_share_including_node_overhead():
    rooms = [room("a", 4), room("b", 4)]
    limits = {"size": Size(8, 250), "overhead": Size(0, 50)}
    made = planned([job("1", nodes=2)], rooms=rooms, **limits)
    assert starts(made) == []
    made = planned([job("1"), job("2")], rooms=rooms, **limits)
    assert starts(made) == [("a", 2, 200)]
    made = planned([job("1"), job("2"), job("3")], rooms=rooms, **limits)
    assert [each.job_id for each in made.unplaced] == ["3"]


def test_batch_node_overhead_counts_against_the_offered_resources():
    made = planned([job(mem_mb=1000)], rooms=[room("a", 4, 1000)], overhead=Size(0, 1))
    assert made.unplaced != []


def test_batch_node_takes_the_whole_offer_in_one_node_per_agent_mode():
    rooms = [room("a", 4, 1000), room("b", 4, 1000)]
    limits = {"one_per_agent": True, "overhead": Size(0, 48), "size": Size(6, 10_000)}
    made = planned([job("1", nodes=2)], rooms=rooms, **limits)
    assert starts(made) == [("a", 4, 952), ("b", 2, 952)]
    made = planned([job("1", nodes=2)], rooms=rooms[:1], **limits)
    assert starts(made) == []


def test_time_limited_offer_takes_only_jobs_that_finish_in_time():
    rooms = [room("short", 4, most_s=600.0)]
    assert starts(planned([job()], rooms=rooms)) == []
    assert starts(planned([job(walltime_s=601.0)], rooms=rooms)) == []
    assert starts(planned([job(walltime_s=600.0)], rooms=rooms)) == [("short", 1, 100)]


def test_batch_job_slots_that_may_share_nodes_are_placed_all_or_none():
    rooms = [room("a", 4), room("b", 4)]
    fits, too_large = job(nodes=6, packable=True), job(nodes=9, packable=True)
    made = planned([too_large, fits], rooms=rooms, one_per_agent=True)
    assert (starts(made), made.unplaced) == ([("a", 4, 1000), ("b", 4, 1000)], [too_large])
    made = planned([too_large], {"n": Size(0, 0)}, rooms)
    assert (made.starts, made.used, made.unplaced) == ([], set(), [too_large])
