import pytest

from mesos_py.pools import exit_status


@pytest.mark.parametrize(
    ("code", "words"),
    [
        (1, "ended with exit code 1"),
        (126, "ended with exit code 126 (cannot be executed)"),
        (127, "ended with exit code 127 (not found)"),
        (128, "ended with exit code 128"),
        (137, "ended with exit code 137 (of a shell, for SIGKILL (killed))"),
        (255, "ended with exit code 255"),
        (-11, "was killed by SIGSEGV (segmentation fault)"),
        (-35, "was killed by signal 35 (real-time signal 1)"),
    ],
)
def test_describe_exit_explains_exit_codes_and_signals(code, words):
    assert exit_status.describe_exit(code) == words
