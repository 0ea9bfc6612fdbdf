"""Update, drain and crash the services of examples/celery while a client uses them."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import shutil
import threading
import time
import tomllib
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

import psutil

from bench.jobs.common import wait
from bench.processes import ROOT
from bench.services.site import Site

PROGRAMS: Final = (ROOT / ".cache/redis-server/bin", ROOT / ".cache/web-stack/bin")
_EXAMPLE: Final = ROOT / "examples/celery"
_WEB: Final = "squares/web"
_TIMEOUT_S: Final = 30.0


class Stack:
    """The example on three agents. Redis, the worker and the client stay on the first agent."""

    def __init__(self, site: Site, **fields: object) -> None:
        self._site = site
        self._home = site.add_agent("--attributes", "tier:data")
        for _ in range(2):
            site.add_agent("--attributes", "tier:web")
        shutil.copy(_EXAMPLE / "app.py", site.running.directory)
        self._jobs = tomllib.loads((_EXAMPLE / "stack.toml").read_text())["job"]
        for job in self._jobs:
            job.update(fields, require={"tier": "web" if job["name"] == _WEB else "data"})
            job.setdefault("env", {})["PATH"] = ":".join([*map(str, PROGRAMS), os.defpath])
        self.release("1")
        self._address = site.address_of(_WEB)
        self._await_result()

    def release(self, name: str) -> None:
        self._jobs[-1]["env"]["RELEASE"] = name
        self._site.apply(*self._jobs, REDIS_PASSWORD="bench")

    def drain(self) -> None:
        self._site.cli("drain", self._site.status(_WEB)["tasks"][0]["host"], "--wait")

    def clients_of_redis(self) -> set[str]:
        """Return the task IDs of the app and the worker."""
        statuses = map(self._site.status, (_WEB, "squares/worker"))
        return {task["task_id"] for each in statuses for task in each["tasks"]}

    def crash_redis(self) -> tuple[float, float]:
        """Kill Redis. Return the seconds until it runs again, and from then until a result."""
        [old] = self._redis()
        old.kill()
        killed_s = time.monotonic()
        wait("the restart of Redis", lambda: self._redis() - {old}, 0.02)
        restarted_s = time.monotonic()
        self._await_result()
        return restarted_s - killed_s, time.monotonic() - restarted_s

    @contextlib.contextmanager
    def traffic(self) -> Iterator[Counter[str | None]]:
        """Make one connection after another. Count the answering releases, and None for a loss."""
        answers, done = Counter[str | None](), threading.Event()

        def send() -> None:
            while not done.wait(0.005):
                answers[self._get("/")] += 1

        with ThreadPoolExecutor(1) as pool:
            sending = pool.submit(self._home.inside, send)
            try:
                yield answers
            finally:
                done.set()
            sending.result()

    def _redis(self) -> set[psutil.Process]:
        found = set()
        for each in psutil.Process(self._site.agents[self._home].pid).children(recursive=True):
            with contextlib.suppress(psutil.NoSuchProcess):
                if each.name() == "redis-server":
                    found.add(each)
        return found

    def _await_result(self) -> None:
        """Wait until a task has passed through the app, Redis and the worker."""
        task_id: str | None = None

        def is_done() -> bool:
            nonlocal task_id
            task_id = task_id or self._get("/submit/7")
            return bool(task_id and self._get(f"/result/{task_id}") == 7 * 7)

        self._home.inside(lambda: wait("a Celery result", is_done))

    def _get(self, path: str) -> Any:
        connection = http.client.HTTPConnection(*self._address, timeout=_TIMEOUT_S)
        with contextlib.closing(connection), contextlib.suppress(OSError, ValueError):
            connection.request("GET", path)
            return json.load(connection.getresponse())
        return None
