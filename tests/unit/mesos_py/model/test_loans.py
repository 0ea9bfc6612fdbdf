"""The arithmetic of CPU loans."""

import random

import pytest

from mesos_py.model.loans import Loans, ceded_cpus, longest_loan_s


def lent_in_hour_s(spans, end_s):
    return sum(max(0, min(b, end_s) - max(a, end_s - 3600)) for a, b in spans)


@pytest.mark.parametrize("seed", range(10))
def test_longest_loan_fills_exactly_a_fifth_of_the_hour_before_its_end(seed):
    rng, loans, spans, now_s = random.Random(seed), Loans(), [], 0.0
    for _ in range(60):
        until_s = now_s + longest_loan_s(loans.recent, now_s)
        assert lent_in_hour_s([*spans, (now_s, until_s)], until_s) == pytest.approx(720)
        loans.begin(now_s, until_s)
        spans.append((now_s, rng.choice([until_s, rng.uniform(now_s, until_s)])))
        loans.end(spans[-1][1])
        now_s = spans[-1][1] + rng.choice([1, 100, 1000, 3000])


@pytest.mark.parametrize(
    ("debt", "expected"),
    [
        (0, {}),
        (1000, {"big": 600, "small": 200, "new": 200}),
        (3000, {"big": 1800, "small": 600, "new": 400, "old": 200}),
        (9000, {"big": 2400, "small": 800, "new": 400, "old": 400}),
    ],
)
def test_lenders_keep_a_fifth_of_the_borrowed_cpus(debt, expected):
    assert ceded_cpus(debt, {"big": 3000, "small": 1000}, {"new": 2000, "old": 2000}) == expected


def test_report_restores_the_loans_on_another_clock():
    loans = Loans(30, 100, 700, "for bob", ((10, 40),))
    assert Loans.from_report(loans.report(150), 1150) == Loans(
        30, 1100, 1700, "for bob", ((1010, 1040),)
    )
