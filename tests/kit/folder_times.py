"""A pytest plug-in that reports where a suite spends its time.

The times are sums of wall-clock durations, so parallel workers make them exceed the suite's own.
"""

from collections import Counter

_SHOWN = 20


def _folder_of(test_id):
    """Return a folder such as `system/agent`, or `unit/frameworks/jobs`."""
    folders = test_id.partition("::")[0].split("/")[1:-1]
    return "/".join(folders[: 3 if "frameworks" in folders else 2])


def pytest_terminal_summary(terminalreporter):
    seconds = Counter()
    for reports in terminalreporter.stats.values():
        for report in reports:
            if hasattr(report, "duration"):
                seconds[_folder_of(report.nodeid)] += report.duration
    terminalreporter.section("slowest folders")
    for folder, total in seconds.most_common(_SHOWN):
        terminalreporter.line(f"{total:7.0f} s  {folder}")
