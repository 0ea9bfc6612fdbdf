"""Long polls under a manual clock."""

from frameworks.jobs.service.polls import BURST, INTERVAL_S, LongPolls
from mesos_py.base.clock import Now
from mesos_py.model.job_requests import LONG_POLL_S, content_of, make_request
from mesos_py.v1.jobs_pb2 import Input


class Scene:
    def __init__(self):
        self.now_s = self.cost_s = 0.0
        self.changes = self.computed = 0
        self.revision = "a"
        self.polls = LongPolls(self.handle, lambda: self.changes, self)

    def now(self):
        return Now(self.now_s, self.now_s)

    def handle(self, _):
        self.computed += 1
        self.now_s += self.cost_s
        return {"revision": self.revision}

    def poll(self, number, principal="ann", scope=None, **query):
        request = make_request("GET", "/endpoints", {"after": "a", **query})
        forwarded = Input.Forwarded(id=number, request=request, principal=principal, scope=scope)
        return self.polls.join(forwarded) or self.polls.hold(forwarded, self.handle(forwarded))

    def change(self, revision):
        self.changes, self.revision = self.changes + 1, revision
        return [list(each.ids) for each in self.polls.finished()]


def test_poll_with_an_old_revision_does_not_wait():
    assert not Scene().poll(1, after="old")


def test_equal_polls_share_a_reply_only_within_a_principal():
    scene = Scene()
    for number, principal in enumerate(("ann", "ann", "bob", "ann")):
        assert scene.poll(number, principal)
    scene.polls.cancel([3])
    assert scene.change("b") == [[0, 1], [2]]
    assert scene.polls.next_s() is None


def test_poll_is_recomputed_at_most_20_times_a_second_after_its_burst():
    scene = Scene()
    scene.poll(1)
    for _ in range(1000):
        scene.now_s += 0.001
        assert scene.change("a") == []
    assert scene.computed <= 21 + BURST
    assert scene.polls.next_s() <= scene.now_s + INTERVAL_S


def test_poll_times_out_with_the_same_revision():
    scene = Scene()
    scene.poll(1)
    scene.now_s = scene.polls.next_s()
    (reply,) = scene.polls.finished()
    assert (scene.now_s, content_of(reply.response)) == (LONG_POLL_S, {"revision": "a"})


def test_expensive_polls_of_one_principal_do_not_hold_up_another():
    scene = Scene()
    for number in range(100):
        scene.poll(number, port=str(number))
    scene.poll(100, "bob")
    scene.cost_s = 0.1
    assert scene.change("b") == [[0], [100]]


def test_poll_with_a_job_token_does_not_share_the_reply_of_its_owner():
    scene = Scene()
    for number, scope in enumerate((None, 1, 2)):
        assert scene.poll(number, scope=scope)
    assert scene.change("b") == [[0], [1], [2]]


def test_only_a_burst_of_changes_is_reported_at_once_even_to_new_polls():
    scene, reported = Scene(), []
    for number in range(BURST + 2):
        scene.poll(number, after=scene.revision)
        reported += scene.change(str(number))
        scene.change(str(number))
    assert reported == [[number] for number in range(BURST + 1)]
    assert 0 < scene.polls.next_s() < 2 * INTERVAL_S
