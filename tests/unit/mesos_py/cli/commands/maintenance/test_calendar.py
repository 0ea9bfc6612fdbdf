"""`mesos-py calendar`: options that are refused before the master is asked."""

import pytest

CREATE = ("calendar", "create", "demo", "--role", "ml")
HOUR = ("--duration", "1h")


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (("--hosts", "a"), "--duration or --end"),
        (("--hosts", "a", *HOUR, "--end", "+2h"), "but not both"),
        (HOUR, "--hosts, --resources or both"),
        (("--hosts", "a", "--duration", "0s"), "must put the end after the start"),
        (("--hosts", "a", "--start", "+2h", "--end", "+1h"), "must put the end after the start"),
        (("--hosts", "a", "--end", "soon"), "end: 'soon'"),
        (("--resources", "cpus:x", *HOUR), "--resources"),
        (("--resources", "cpus:1", "--count", "0", *HOUR), "--count"),
        (("--resources", "cpus:1", "--attribute", "rack", *HOUR), "must be NAME:VALUE"),
    ],
)
def test_invalid_options_are_refused(master, cli, words, expected):
    ended = cli(*CREATE, *words)
    assert (ended.code, expected in ended.err) == (2, True), ended.err
