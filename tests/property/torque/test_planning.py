"""Planning of node starts for arbitrary queues, nodes and offers."""

from hypothesis import given
from hypothesis import strategies as st

from frameworks.torque.core.feasibility import Bounds, infeasibility_reason
from frameworks.torque.core.planning import Capacity, Limits, Plan, plan
from frameworks.torque.core.records import Job, Size, size_of

SIZES = st.builds(Size, st.integers(1, 8), st.integers(0, 800))
JOBS = st.lists(
    st.builds(
        lambda nodes, size, walltime_s, count: Job(
            "1", "n", "u", "waiting", nodes, size.cpus, size.mem_mb, walltime_s, count
        ),
        st.integers(1, 4),
        st.builds(Size, st.integers(1, 4), st.integers(0, 300)),
        st.sampled_from([None, 60.0, 600.0]),
        st.integers(1, 3),
    ),
    max_size=8,
)
NODES = st.lists(SIZES, max_size=4).map(lambda sizes: {f"n{i}": s for i, s in enumerate(sizes)})
ROOMS = st.lists(st.tuples(SIZES, st.sampled_from([None, None, 60.0])), max_size=4).map(
    lambda found: [
        Capacity(f"o{i}", f"a{i}", f"h{i}", size, s) for i, (size, s) in enumerate(found)
    ]
)
LIMITS = st.builds(
    lambda nodes, size, mem_mb, one: Limits(
        nodes=nodes, size=size, overhead=Size(0, mem_mb), one_per_agent=one
    ),
    st.integers(0, 5),
    st.builds(Size, st.integers(0, 20), st.integers(0, 2000)),
    st.sampled_from([0, 48]),
    st.booleans(),
)


def total(sizes) -> Size:
    return sum(sizes, start=Size(0, 0))


def outcome(made: Plan) -> tuple:
    return [(start.capacity.offer_id, start.size) for start in made.starts], made.used


@given(JOBS, NODES, ROOMS, LIMITS)
def test_planned_batch_nodes_never_exceed_the_limits_or_offers(jobs, nodes, rooms, limits):
    """Check both the guarantee and each agent's offer."""
    made = plan(jobs, nodes, rooms, limits)
    taken = [start.size + limits.overhead for start in made.starts]
    assert limits.size.contains(total(taken))
    assert len(made.starts) <= limits.nodes
    for room in rooms:
        there = [start.size for start in made.starts if start.capacity is room]
        assert room.size.contains(total(size + limits.overhead for size in there))
        assert not limits.one_per_agent or len(there) <= 1
    assert made.used <= nodes.keys()


@given(JOBS, NODES, ROOMS, LIMITS)
def test_unplaced_batch_jobs_do_not_affect_the_placement_of_others(jobs, nodes, rooms, limits):
    jobs = [
        Job(f"{i}", "n", "u", "waiting", j.nodes, j.cpus, j.mem_mb, j.walltime_s)
        for i, j in enumerate(jobs)
    ]
    made = plan(jobs, nodes, rooms, limits)
    unplaced = {job.job_id for job in made.unplaced}
    again = plan([job for job in jobs if job.job_id not in unplaced], nodes, rooms, limits)
    assert outcome(again) == outcome(made)
    assert again.unplaced == []


@given(JOBS, NODES, ROOMS, LIMITS)
def test_later_batch_jobs_do_not_change_which_earlier_jobs_are_placed(jobs, nodes, rooms, limits):
    for count in range(len(jobs)):
        before = plan(jobs[:count], nodes, rooms, limits).unplaced
        assert plan(jobs, nodes, rooms, limits).unplaced[: len(before)] == before


@given(JOBS.filter(bool), NODES, ROOMS, LIMITS)
def test_single_batch_job_is_placed_if_and_only_if_capacity_suffices(jobs, nodes, rooms, limits):
    job = Job("1", "n", "u", "waiting", jobs[0].nodes, jobs[0].cpus, jobs[0].mem_mb)
    whole = size_of(job) + limits.overhead
    lasting = [times(room.size, whole, limits) for room in rooms if room.max_lifetime_s is None]
    share = times(limits.size, whole, None)
    startable = min(sum(lasting), share, limits.nodes)
    there = sum(free.contains(size_of(job)) for free in nodes.values())
    made = plan([job], nodes, rooms, limits)
    assert (made.unplaced == []) == (there + startable >= job.nodes)
    # No more nodes are started than the job needs.
    if not made.unplaced:
        assert len(made.starts) == max(0, job.nodes - there)


def times(size: Size, each: Size, limits: Limits | None) -> int:
    by_mem = size.mem_mb // each.mem_mb if each.mem_mb else 1000
    most = 1 if limits is not None and limits.one_per_agent else 1000
    return min(size.cpus // each.cpus, by_mem, most)


@given(JOBS, ROOMS, LIMITS)
def test_time_limited_offers_are_used_only_for_jobs_whose_walltime_fits(jobs, rooms, limits):
    for job in jobs:
        for start in plan([job], {}, rooms, limits).starts:
            assert (
                start.capacity.max_lifetime_s is None
                or (job.walltime_s or 1e9) <= start.capacity.max_lifetime_s
            )


@given(JOBS.filter(bool), ROOMS, LIMITS)
def test_batch_job_placeable_on_an_empty_cluster_is_never_reported_infeasible(jobs, rooms, limits):
    """Check, equivalently, that an infeasible job is never placed on an empty cluster."""
    bounds = Bounds(
        max_nodes=limits.nodes,
        share=limits.size,
        limit=None,
        agents=[room.size - limits.overhead for room in rooms],
        one_per_agent=limits.one_per_agent,
    )
    for job in jobs:
        one = Job("1", "n", "u", "waiting", job.nodes, job.cpus, job.mem_mb, job.walltime_s)
        if not plan([one], {}, rooms, limits).unplaced:
            assert infeasibility_reason(one, bounds) == ""
