"""Take the manual's screenshots of the console. Needs root, gcc and Chromium.

    .venv/bin/python -m tools.screenshots

The master and the agents are real. The GPUs and the past usage are simulated, and the jobs only
sleep.
"""

from __future__ import annotations

import random
import shutil
import time
from pathlib import Path
from typing import Final

from playwright.sync_api import Browser, Page, sync_playwright

from bench.console.browser import FLAGS
from tests.kit import past_tasks
from tests.kit.console_lab import USERS, ConsoleLab, console_lab
from tests.kit.waiting import until

IMAGES: Final = Path(__file__).parents[1] / "docs" / "images"
# The utilization in percent and the memory in MB of each GPU of a job.
_USE: Final = {"pretrain": (97, 73100), "finetune": (84, 38200), "notebook": (0, 2300)}
_TRAINING_S: Final = 20
_TRAIN: Final = """#!/bin/sh
sleep 3
case $2/$4 in 0.1/2) echo 'loss is NaN' >&2; exit 1;; 0.001/*) exec sleep 600;; esac
"""


def populate(lab: ConsoleLab) -> None:
    """Fill two servers with a group's work, including a job that fails."""
    lab.add_server("gpu1", 4)
    lab.submit("ben", "running", name="pretrain", gpus=4, cpus=32, mem="256GB", timeout="60h")
    lab.add_server("gpu2", 4, "NVIDIA RTX A6000", 49152)
    one = {"gpus": 1, "cpus": 8, "mem": "32GB"}
    lab.submit("ann", "running", name="finetune", timeout="8h", **one | {"gpus": 2})
    lab.submit("chen", "running", name="notebook", timeout="4h", **one)
    command = f"sleep {_TRAINING_S}; echo 'CUDA out of memory' >&2; exit 1"
    failing = lab.submit("ann", "running", name="large-batch", command=command, **one)
    lab.submit("chen", "pending", name="ablation", timeout="12h", **one | {"gpus": 4})
    step = 0
    while lab.jobs["ann"].submission(failing).state == "running":
        growing = min(step * 15, 88 + step * 7 % 10), min(9000 + step * 1000, 49000)
        for gpu in lab.operator.queue().gpus:
            lab.set_use(gpu.host, int(gpu.device.index), *_USE.get(gpu.holder.name, growing))
        step += 1
        time.sleep(0.5)
    for gpu in lab.operator.queue().gpus:
        if gpu.holder.name not in _USE:
            lab.set_use(gpu.host, int(gpu.device.index), 0, 0)


def submit_grid(lab: ConsoleLab) -> int:
    """Start a grid with indices in several states, and a run that waits for it."""
    program = lab.directory / "train"
    program.write_text(_TRAIN)
    program.chmod(0o644)
    client, grid = lab.jobs["ann"], {"lr": ["0.1", "0.01", "0.001"], "seed": ["1", "2"]}
    fields = {"uris": [{"uri": str(program), "executable": True}], "parallel": 1, "timeout": "6h"}
    command = ["./train", "--lr", "{lr}", "--seed", "{seed}"]
    number = lab.submit("ann", "running", name="lr-search", command=command, grid=grid, **fields)
    client.submit({"name": "evaluate", "command": "true", "user": USERS["ann"]}, after=[number])
    until(lambda: client.submission(number).records[4].state == "running")
    return number


def add_past_usage(lab: ConsoleLab) -> None:
    """Write eight weeks of trainings into the history."""
    choices, now_s, made = random.Random(1), time.time(), []
    for day in range(1, 56):
        for user, gpus, busy in (("ann", 2, 0.8), ("ben", 4, 0.9), ("chen", 1, 0.3)):
            start_s, hours = now_s - day * 86400, choices.uniform(2, 22)
            part = busy * choices.uniform(0.8, 1.1)
            made.append(past_tasks.ended_task(user, start_s, hours, gpus=gpus, busy=part))
    past_tasks.write(lab.master.work_dir, made)


def sign_in(browser: Browser, lab: ConsoleLab, name: str) -> Page:
    """Open the home page as a principal."""
    page = browser.new_page(viewport={"width": 1280, "height": 795}, ignore_https_errors=True)
    page.goto(f"https://127.0.0.1:{lab.http_port}/ui/")
    page.get_by_label("Token or secret").fill(lab.tokens[name])
    page.get_by_role("button", name="Sign in").click()
    page.get_by_role("region", name="My work").wait_for()
    return page


def main() -> None:
    """Write the images."""
    with console_lab() as lab, sync_playwright() as playwright:
        populate(lab)
        with playwright.chromium.launch(
            executable_path=shutil.which("chromium"), args=FLAGS
        ) as browser:
            page = sign_in(browser, lab, "ann")
            page.locator(".gpu.is-free:not(:has(.use))").wait_for()
            page.get_by_text("Recently ended").wait_for()
            page.mouse.move(0, 0)
            page.screenshot(path=IMAGES / "console.png")
            page.screenshot(
                path=IMAGES / "console-gpus.png",
                clip={"x": 208, "y": 12, "width": 1064, "height": 366},
            )
            base = page.url.partition("#")[0]
            page.set_viewport_size({"width": 1280, "height": 960})
            page.goto(f"{base}#/run?number={submit_grid(lab)}")
            page.get_by_text("1 running").wait_for()
            page.screenshot(path=IMAGES / "console-run.png")
            page.get_by_role("button", name="Cancel").click()
            page.get_by_text("This would cancel").wait_for()
            page.get_by_role("dialog").screenshot(path=IMAGES / "console-dialog.png")
            page = sign_in(browser, lab, "admin")
            add_past_usage(lab)
            page.goto(f"{base}#/usage?since=8w&until=1h&per=week")
            page.get_by_role("cell", name="chen").first.wait_for()
            page.mouse.move(0, 0)
            page.screenshot(path=IMAGES / "console-usage.png")
            lab.agents[1].kill()
            page.goto(base)
            outages = page.get_by_role("region", name="Out of service")
            outages.get_by_text("out of contact").first.wait_for()
            outages.screenshot(path=IMAGES / "console-outage.png")


if __name__ == "__main__":
    main()
