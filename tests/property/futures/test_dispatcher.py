"""The dispatcher and its futures under random submissions, cancellations and faults."""

import random
from collections import Counter, deque

import pytest

from mesos_py.futures.core.dispatcher import MAX_BATCH, Call, Dispatcher, Loss
from mesos_py.futures.future import CallFuture
from tests.kit.seeds import seeds

pytestmark = pytest.mark.long


class World:
    """Model workers whose replies arrive late, and possibly after the worker was given up."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.core = Dispatcher()
        self.now_s = 0.0
        self.calls, self.futures, self.queues, self.replies = {}, {}, {}, {}
        self.ends, self.runs = Counter(), Counter()
        # Calls that kill their whole worker.
        self.poisoned = set()
        self.largest_batch = 0

    def submit(self):
        for _ in range(self.random.choice([1, 1, 30])):
            number = len(self.calls) + 1
            call = Call(number, self.random.choice("aaab"), rerun=self.random.random() > 0.05)
            self.calls[number], self.futures[number] = call, CallFuture()
            self.futures[number].add_done_callback(lambda _, n=number: self.ends.update([n]))
            if self.random.random() < 0.02:
                self.poisoned.add(number)
            self.core.submit(call)

    def cancel(self):
        number = self.random.randint(0, len(self.calls))
        # The core may hear of a cancellation only when it claims the call.
        if number and self.futures[number].cancel() and self.random.random() < 0.5:
            self.core.cancel(number)

    def join(self):
        if len(self.queues) < 4:
            name = f"w{len(self.replies)}"
            self.queues[name], self.replies[name] = deque(), deque()
            self.core.joined(name, self.now_s)

    def work(self):
        for name, queue in list(self.queues.items()):
            while queue and self.random.random() < 0.8:
                number = queue.popleft()
                self.runs[number] += 1
                if number in self.poisoned:
                    self.lose(name, Loss.CRASHED)
                    break
                is_long = self.random.random() < 0.03
                while is_long and queue:
                    self.replies[name].append((queue.pop(), None))
                self.replies[name].append((number, 5.0 if is_long else 1e-5))

    def deliver(self):
        for name, replies in self.replies.items():
            while replies and self.random.random() < 0.9:
                number, took_s = replies.popleft()
                if took_s is None:
                    if self.core.returned(name, number, self.now_s):
                        self.futures[number].release()
                elif self.core.finished(name, number, took_s, self.now_s):
                    self.futures[number].set_result(number)

    def fault(self):
        if not self.queues:
            return
        name = self.random.choice(list(self.queues))
        match self.random.randrange(3):
            case 0:
                self.core.drain(name)
            case 1:
                del self.queues[name]
                self.core.disconnected(name, self.now_s)
            case 2:
                self.lose(name, self.random.choice([Loss.PREEMPTED, Loss.UNREACHABLE]))

    def lose(self, name, loss):
        self.queues.pop(name, None)
        for call in self.core.lost(name, loss):
            assert not (call.rerun and loss == Loss.PREEMPTED)
            assert call.id in self.poisoned or loss != Loss.CRASHED
            self.futures[call.id].set_exception(RuntimeError(loss))

    def step(self, actions):
        self.now_s += self.random.random()
        self.random.choice(actions)()
        for name in self.core.unexplained(self.now_s):
            self.lose(name, Loss.UNREACHABLE)
        for name, batch in self.core.assign(lambda n: self.futures[n].claim(), self.now_s).items():
            assert not self.queues[name]
            assert batch == sorted(batch)
            self.largest_batch = max(self.largest_batch, len(batch))
            self.queues[name].extend(batch)
        for name in self.core.retire(10, self.now_s):
            assert not self.queues.pop(name, None)


@pytest.mark.parametrize("seed", seeds(90))
def test_every_future_ends_exactly_once_under_random_faults(seed):
    world = World(seed)
    healthy = [world.join, *[world.work, world.deliver] * 3]
    for _ in range(500):
        world.step([*healthy, world.submit, world.cancel, world.fault])
    for _ in range(20_000):
        if world.core.demand:
            world.step(healthy)

    assert world.ends == dict.fromkeys(world.calls, 1)
    assert 1 < world.largest_batch <= MAX_BATCH
    for number, future in world.futures.items():
        assert not (future.cancelled() and world.runs[number])
        assert world.calls[number].rerun or world.runs[number] <= 1


def test_cancelled_call_is_not_queued_again_when_its_worker_returns_it_or_is_lost():
    dispatcher = Dispatcher()
    for call_id, name in enumerate("ab"):
        dispatcher.joined(name, 0)
        dispatcher.submit(Call(call_id, "f"))
        dispatcher.assign(lambda _: True, 0)
        assert dispatcher.cancel(call_id) == name
    dispatcher.returned("a", 0, 0)
    dispatcher.lost("b", Loss.PREEMPTED)
    assert dispatcher.demand == 0
