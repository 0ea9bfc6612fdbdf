"""The escape key, the replay and the warnings of `mesos-py shell`."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_py.cli.access.screen import Countdown, Escape, Screen


@pytest.mark.parametrize(
    ("reads", "passed", "leaves"),
    [
        (["~", "."], "", True),
        (["a", "\r~."], "a\r", True),
        (["a", "~", "."], "a~.", False),
        (["~", "/", "x"], "~/x", False),
        (["~", "~", "."], "~.", False),
        (["pasted\r~.\r~~~"], "pasted\r~.\r~~~", False),
    ],
)
def test_only_a_typed_tilde_and_period_at_the_start_of_a_line_detach(reads, passed, leaves):
    escape = Escape()
    assert b"".join(escape.feed(each.encode()) for each in reads).decode() == passed
    assert escape.is_typed == leaves


@pytest.mark.parametrize(
    "query", [b"\x1b[6n", b"\x1b[>c", b"\x1b]11;?\x07", b"\x1b[?12$p", b"\x1bP+q54\x1b\\"]
)
def test_terminal_queries_are_removed_from_the_replay_only(query):
    screen, data = Screen(None), b"\x1b[31mred" + query
    assert screen.show(0, data) == (0, b"\x1b[31mred")
    assert screen.show(len(data), data) == (0, data)


@given(st.lists(st.binary()))
def test_live_output_is_shown_unchanged(chunks):
    screen = Screen(0)
    assert [screen.show(screen.offset, each) for each in chunks] == [(0, e) for e in chunks]


def test_output_after_a_gap_starts_at_a_line_and_reports_the_gap():
    assert Screen(10).show(500, b"1mcut\nwhole") == (490, b"whole")


def test_alternate_screen_is_left_only_if_a_program_is_still_on_it():
    screen = Screen(0)
    screen.show(0, b"\x1b[?1049h")
    assert b"1049l" in screen.reset()
    screen.show(screen.offset, b"\x1b[?1049l")
    assert b"1049l" not in screen.reset()


def test_countdown_warns_three_times_and_again_after_an_extension():
    countdown, times = Countdown(), [*range(8 * 3600, 30, -5), *range(900, 0, -5)]
    assert list(filter(countdown.is_due, times)) == [1800, 600, 60, 600, 60]
