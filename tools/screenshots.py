"""Take the manual's screenshots of the console. Needs root, gcc and Chromium.

    .venv/bin/python -m tools.screenshots

The master and the agents are real. The GPUs are simulated, and the jobs only sleep.
"""

from __future__ import annotations

import shutil
import time
from pathlib import Path
from typing import Final

from playwright.sync_api import Browser, Page, sync_playwright

from bench.console.browser import FLAGS
from tests.kit.console_lab import ConsoleLab, console_lab

IMAGES: Final = Path(__file__).parents[1] / "docs" / "images"
# The utilization in percent and the memory in MB of each GPU of a job.
_USE: Final = {"pretrain": (97, 73100), "finetune": (84, 38200), "notebook": (0, 2300)}
_TRAINING_S: Final = 20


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
            page.set_viewport_size({"width": 1280, "height": 837})
            page.get_by_role("link", name="large-batch").click()
            page.get_by_role("link", name="Run 1, instance 0", exact=True).click()
            page.get_by_text("Status history").wait_for()
            page.get_by_role("group", name="GPU use over time").wait_for()
            page.mouse.move(0, 0)
            page.screenshot(path=IMAGES / "console-task.png")


if __name__ == "__main__":
    main()
