"""The processes that render templates, and the rewriting of rendered files."""

import asyncio
import ctypes
import errno
import json
import os
import subprocess
import sys

import pytest

from agent.templates import files
from agent.templates.workers import Workers
from mesos_py.model.template_language import ENVIRONMENT

VALUES = {
    "constants": json.dumps({"ports": {"http": 80, "update": 81}}),
    "endpoints": json.dumps({"db": [[0, "::1", {"sql": 5, "admin": 6}]], "none": []}),
    "env": {"CODE": "{{ 1 }}"},
    "secrets": {"KEY": "a/b c'"},
}
ENDLESS = "\n{% for a in range(99999) %}{% for b in range(99999) %}{% endfor %}{% endfor %}"


def with_workers(use):
    async def run():
        workers = Workers()
        try:
            return await use(workers)
        finally:
            await workers.close()

    return asyncio.run(run())


def render(texts):
    async def each_alone(workers):
        return {text: (await workers.render("alice", [text], VALUES))[0] for text in texts}

    return with_workers(each_alone)


def test_values_and_filters_give_the_documented_output():
    expected = {
        "{{ ports.http }} {{ ports.update }} {{ ports.x | default(1) }}\n": "80 81 1\n",
        '{{ endpoint("db") }} {{ endpoint("db", "admin").port }}': "[::1]:5 6",
        '{% for e in endpoints("none") %}x{% else %}empty{% endfor %}': "empty",
        "{{ secrets.KEY | urlquote }} {{ secrets.KEY | b64encode }}": "a%2Fb%20c%27 YS9iIGMn",
        "{{ 'a b' | shellquote }} {{ ports | tojson }}": '\'a b\' {"http": 80, "update": 81}',
        "{{ env.CODE }} é {{ 'é\\n' }}": "{{ 1 }} é é\n",
    }

    assert render(expected) == {text: (output, "") for text, output in expected.items()}


def test_no_filter_needs_a_file_that_the_worker_cannot_open():
    results = render(f"{{{{ 'a&amp;é' | {name} }}}}" for name in ENVIRONMENT.filters)

    assert [e.error for e in results.values() if "module" in e.error or "Errno" in e.error] == []


def test_failure_names_its_line_and_no_secret():
    expected = {
        ENDLESS: "line 2: takes more than 1 s of CPU time",
        "\n{{ 'x' * 10 ** 9 }}": "line 2: needs more memory",
        "\n{% for a in range(9999) %}{{ 'x' * 9999 }}{% endfor %}": "line 2: the output exceeds",
        "\n{% macro f() %}{{ f() }}{% endmacro %}{{ f() }}": "line 2: maximum recursion depth",
        "{{ ports.htp }}": "line 1: 'htp' is undefined; did you mean 'http'?",
        "{{ ports[secrets.KEY] }}": "line 1: 'dict object' has no attribute \"***\"",
        '{{ endpoints("db", "x") }}': "line 1: job 'db' has no port 'x', only sql, admin",
        '{{ endpoint("none") }}': "line 1: job 'none' has no ready endpoint",
        "{{ ports | map('upper') }}": "line 1: cannot print",
        "{{ ''.__class__ }}": "line 1: access to attribute '__class__' of 'str' object is unsafe",
    }

    results = render(expected)

    assert {text: each.error[: len(expected[text])] for text, each in results.items()} == expected


def test_worker_is_replaced_after_an_operation_that_cannot_be_interrupted():
    stuck = "{{ [[0] * 999999] * 999999 == [[0] * 999999] * 999999 }}"

    results = render([stuck, "fine"])

    assert results == {
        stuck: ("", "a single operation takes too much CPU time"),
        "fine": ("fine", ""),
    }


def test_other_job_does_not_wait_for_all_instances_of_an_endless_template():
    async def race(workers):
        slow = [asyncio.create_task(workers.render("alice", [ENDLESS], VALUES)) for _ in range(500)]
        await asyncio.sleep(0)
        results = [await workers.render("alice", ["fine"], VALUES) for _ in range(500)]
        unfinished = [each for each in slow if each.cancel()]
        await asyncio.gather(*slow, return_exceptions=True)
        return results, unfinished

    results, unfinished = with_workers(race)

    assert results == [[("fine", "")]] * 500
    assert unfinished


def test_confined_process_can_open_no_file_or_socket():
    program = """
import os, socket
from agent.templates.__main__ import confine
confine()
os.close(0)
for attempt in (lambda: open(os.__file__), socket.socket):
    try:
        attempt()
    except OSError:
        print("refused")
"""
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "refused\n" * 2


def test_rewritten_file_keeps_its_inode_and_cannot_be_opened_meanwhile(tmp_path, monkeypatch):
    (path := tmp_path / "f").write_bytes(b"old")
    inode, blocked = path.stat().st_ino, []

    def try_to_open(*_):
        with pytest.raises(BlockingIOError):
            os.open(path, os.O_RDONLY | os.O_NONBLOCK)
        blocked.append(True)

    monkeypatch.setattr(os, "posix_fallocate", try_to_open)

    assert [files.rewrite(path, each) for each in (b"longer", b"long", b"long")] == [
        True,
        True,
        False,
    ]
    assert (path.read_bytes(), path.stat().st_ino, blocked) == (b"long", inode, [True])


def test_full_disk_leaves_the_old_content(tmp_path, monkeypatch):
    (path := tmp_path / "f").write_bytes(b"old")

    def fail_halfway(fd, *_):
        os.ftruncate(fd, 5)
        raise OSError(errno.ENOSPC, "full")

    monkeypatch.setattr(os, "posix_fallocate", fail_halfway)

    with pytest.raises(OSError, match="full"):
        files.rewrite(path, b"much longer")
    assert path.read_bytes() == b"old"


def test_watcher_of_the_folder_gets_a_write_event_for_the_link(tmp_path):
    (folder := tmp_path / "box/conf").mkdir(parents=True)
    (folder / "targets").symlink_to(tmp_path / "elsewhere")
    libc, in_modify = ctypes.CDLL(None), 2
    with os.fdopen(libc.inotify_init1(os.O_NONBLOCK), "rb", 0) as events:
        libc.inotify_add_watch(events.fileno(), bytes(folder), in_modify)

        for path in ("conf/targets", "deleted/by/the/task", "/etc/absolute"):
            files.announce(str(tmp_path), ("box",), path)

        assert b"targets" in events.read(4096)
