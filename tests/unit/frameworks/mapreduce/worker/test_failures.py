from __future__ import annotations

import errno

import pytest

from frameworks.mapreduce.model.job import Piece, Split
from frameworks.mapreduce.worker import failures
from frameworks.mapreduce.worker.failures import AttemptFailed, doing
from mesos_py.errors import InvalidValue

PLAIN = """Traceback (most recent call last):
  File "/x/words.py", line 3, in <module>
    int(line)
ValueError: invalid literal for int() with base 10: 'x'
"""
CHAINED = f"""{PLAIN}
During handling of the above exception, another exception occurred:

Traceback (most recent call last):
  File "/x/words.py", line 5, in <module>
    raise KeyError(1)
KeyError: 1
"""
SYNTAX = """  File "/x/words.py", line 1
    def f(:
          ^
SyntaxError: invalid syntax
"""
IMPORTED = f"""Traceback (most recent call last):
  File "/x/main.py", line 1, in <module>
    import words
{SYNTAX}"""


def test_stderr_summary_puts_the_traceback_first_and_extracts_its_error_line():
    details, last = failures.summarize_stderr(f"before\n{PLAIN}after\n")
    assert details == f"{PLAIN}\nafter\n\nbefore"
    assert last == "ValueError: invalid literal for int() with base 10: 'x'"


def test_stderr_summary_puts_the_last_of_several_tracebacks_first():
    details, last = failures.summarize_stderr(
        f"{PLAIN}and then\n{CHAINED.replace('KeyError: 1', 'E: 2')}"
    )
    assert last == "E: 2"
    assert details.startswith(CHAINED.replace("KeyError: 1", "E: 2").rstrip("\n"))


def test_stderr_summary_keeps_chained_exceptions_together():
    assert failures.summarize_stderr(CHAINED) == (CHAINED.rstrip("\n"), "KeyError: 1")


@pytest.mark.parametrize("tail", ["", "\n\n"])
def test_blank_stderr_gives_an_empty_summary(tail):
    assert failures.summarize_stderr(tail) == ("", "")


def test_truncated_traceback_is_summarized_without_error():
    cut = "Traceback (most recent call last):\n  File"
    assert failures.summarize_stderr(cut) == (cut, "File")


@pytest.mark.parametrize(
    ("code", "tail", "blame"),
    [
        (1, SYNTAX, "job"),
        (1, SYNTAX.replace("SyntaxError", "IndentationError"), "job"),
        (1, f"a warning\n{SYNTAX}", "job"),
        (1, IMPORTED, "job"),
        (1, IMPORTED.replace("words.py", "other.py"), "program"),
        (1, IMPORTED.replace("/x/words.py", "<unknown>"), "program"),
        (1, PLAIN, "program"),
        (1, "SyntaxError: said by somebody\n", "program"),
        (-9, SYNTAX, "program"),
        (2, "", "program"),
    ],
)
def test_only_syntax_errors_in_shipped_files_are_blamed_on_the_job(code, tail, blame):
    assert failures.program_failed("mapper: x", code, tail, {"words.py"}).blame == blame


def test_failure_message_is_one_line_and_truncated():
    failed = failures.program_failed("mapper: a\nb", 1, "x" * 10_000, set())
    assert "\n" not in failed.message
    assert len(failed.message) == failures.MAX_MESSAGE


@pytest.mark.parametrize(
    ("error", "blame", "message"),
    [
        (OSError(errno.ENOSPC, "No space left", "/a"), "place", "doing it: No space left: /a"),
        (OSError(errno.ENOENT, "No such file"), "data", "doing it: No such file"),
        (MemoryError(), "place", "doing it: MemoryError"),
        (InvalidValue("f", 1, "is wrong"), "data", "doing it: f: 1: is wrong"),
        (ValueError("bad"), "data", "doing it: ValueError: bad"),
    ],
)
def test_worker_exceptions_are_classified_by_fault_source_with_a_message(error, blame, message):
    found = failures.classify(error, "data", "doing it")
    assert (found.blame, found.message) == (blame, message)


def test_invalid_property_is_blamed_on_the_job():
    error = InvalidValue("mapreduce.job.maps", "x", "must be a number")
    assert failures.classify(error, "place", "sorting").blame == "job"


def test_wrapped_quota_error_is_blamed_on_the_agent():
    def fail():
        try:
            raise OSError(errno.EDQUOT, "quota")
        except OSError as error:
            raise RuntimeError("wrapped") from error

    with pytest.raises(AttemptFailed) as caught, doing("data", "writing"):
        fail()
    assert caught.value.blame == "place"
    assert isinstance(caught.value.__cause__, RuntimeError)


def test_mapreduce_error_context_does_not_rewrap_an_attempt_failed_exception():
    failed = AttemptFailed("job", "so it is")
    with pytest.raises(AttemptFailed) as caught, doing("data", "writing"):
        raise failed
    assert caught.value is failed


@pytest.mark.parametrize(
    ("pieces", "words"),
    [
        ((), ""),
        ((Piece("/a", 10, 20),), "/a bytes 10 to 30"),
        ((Piece("/a.gz", 0, -1), Piece("/b", 0, 5)), "/a.gz and 1 others"),
    ],
)
def test_describe_split_names_the_file_and_byte_range(pieces, words):
    assert failures.describe_split(Split(pieces, 10)) == words
    assert failures.describe_split(None) == ""
