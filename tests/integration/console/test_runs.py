"""The list of runs and a run's page, with its dialogs and downloads, on a secure cluster."""

import csv
import json
import re
import zipfile

import pytest
from playwright.sync_api import expect

from master.console.wording import sentence
from tests.kit.console_lab import USERS, console_lab
from tests.kit.security import request
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("chromium", "root", "gcc")

MARKUP = "<b>x</b>"
# The parts of a dry run that change with the time.
_AGE = re.compile(r"(started|would be) [^.]*")


@pytest.fixture(scope="module")
def lab():
    with console_lab() as made:
        made.add_server("gpu1", 1)
        script = 'echo "trained $0"; echo "$0" > score.txt; [ "$0" != 0.5 ]'
        grid = {"lr": ["0.10", "0.5", MARKUP]}
        command = ["sh", "-c", script, "{lr}"]
        made.grid = made.submit("ann", "failed", name="grid", command=command, grid=grid)
        # Connect before the first leak check.
        made.operator.tasks()
        yield made


@pytest.fixture
def ann(lab):
    """Yield Ann's client, and cancel her work afterwards."""
    client = lab.jobs["ann"]
    yield client
    client.cancel_many(each.number for each in client.submissions(active=True).submissions)
    until(lambda: not client.submissions(active=True).submissions)


@pytest.fixture
def tab(connect, lab):
    made = connect(lab.http_port, "https", ignore_https_errors=True).open()
    made.main.get_by_label("Token or secret").fill(lab.tokens["ann"])
    made.press("Sign in")
    made.shows("My work")
    return made


def buttons(tab):
    return tab.main.locator(".page-header .actions > button")


def dry_run(tab, label):
    """Open a dialog, and return the lines of its dry run."""
    tab.press(label)
    lines = tab.dialog.get_by_role("region", name="Dry run").get_by_role("listitem")
    expect(lines.first).to_be_visible()
    return lines.all_inner_texts()


def download(tab, tmp_path):
    with tab.page.expect_download() as started:
        tab.press("Download results")
    started.value.save_as(path := tmp_path / started.value.suggested_filename)
    with zipfile.ZipFile(path) as archive:
        archive.extractall(tmp_path)
    return path.name


def test_grid_shows_its_record_parameters_and_each_indexs_log(tab, lab, violations):
    tab.open("runs").shows("2 succeeded, 1 failed")
    tab.follow(f"#{lab.grid} grid")
    tab.shows("score.txt", re.compile(f"lr=0.10succeeded.*lr=0.5failed.*lr={MARKUP}succeeded"))
    expect(buttons(tab)).to_have_text(["Download results", "Requeue failed", "Requeue", "Rerun"])
    assert violations(tab) == []
    tab.follow(f"stdout of {lab.grid}_2")
    tab.shows(f"trained {MARKUP}")
    tab.follow("Sandbox")
    tab.follow("score.txt")
    expect(tab.main.locator("pre")).to_have_text(MARKUP)
    tab.open(f"search?q={lab.grid}_1").follow(f"#{lab.grid}_1 grid")
    tab.shows("Parameterslr=0.5", "Exit code1", "Attempt 1")


def test_download_has_the_files_of_cp_and_says_that_an_index_failed(tab, lab, tmp_path):
    tab.open(f"run?number={lab.grid}")
    assert download(tab, tmp_path) == f"{lab.grid}-grid.partial.zip"
    lab.cli("cp", str(lab.grid), str(tmp_path / "copied"), principal="ann")

    def files(root):
        found = (each for each in root.rglob("[!.]*") if each.is_file())
        return {str(each.relative_to(root)): each.read_text() for each in found}

    saved = files(tmp_path / f"{lab.grid}-grid")
    assert "1: the task has not succeeded" in saved.pop("INCOMPLETE.txt")
    assert saved == files(tmp_path / "copied")
    assert saved["0/score.txt"] == "0.10\n"
    assert [e["lr"] for e in csv.DictReader(saved["indices.csv"].splitlines())][-1] == MARKUP

    tab.open(f"run?number={lab.grid}&index=0").shows("Exit code0")
    assert download(tab, tmp_path) == f"{lab.grid}_0-grid.zip"
    saved = files(tmp_path / f"{lab.grid}_0-grid")
    assert saved.keys() == {"score.txt", "stdout", "stderr", "mesos-py-record.json"}
    assert json.loads(saved["mesos-py-record.json"])["indices"][0]["parameters"] == {"lr": "0.10"}


def test_download_of_a_sweep_lists_a_deleted_index_and_has_the_others(tab, lab, tmp_path):
    number = lab.submit("ann", "succeeded", command="echo 1 > score", instances=3)
    lab.cli("rm", f"{number}_0", f"{number}_2", principal="ann")
    download(tab.open(f"run?number={number}"), tmp_path)
    root = tmp_path / f"{number}-job"
    assert [each.parent.name for each in root.glob("*/score")] == ["1"]
    assert [each[0] for each in (root / "INCOMPLETE.txt").read_text().splitlines()] == ["0", "2"]


def test_dialogs_show_the_dry_run_that_the_command_line_prints(tab, lab, ann):
    number = lab.submit("ann", "running", name="train", timeout="1h")
    ann.submit({"name": "evaluate", "command": "true", "user": USERS["ann"]}, after=[number])
    task = lab.operator.tasks(task_id=ann.submission(number).records[0].task_id)[0]
    framework, run = task.framework_id.value, f"run?number={number}"

    for route, label, command, text in (
        (run, "Cancel", f"job cancel {number}", "depends on it: .* .evaluate"),
        (run, "Extend", f"job extend {number} 1h", "add 1 h"),
        (f"task?id={task.task_id.value}", "Kill", f"kill {number}", "would fail.*evaluate"),
        (f"framework?id={framework}", "Tear down", f"teardown {framework}", "train.*evaluate"),
        (f"run?number={lab.grid}", "Requeue", f"job requeue {lab.grid}", "2 successful results"),
    ):
        shown = " ".join(dry_run(tab.open(route), label))
        printed = lab.cli(*command.split(), "--dry-run", principal="ann").out.decode()
        assert _AGE.sub("", shown) == _AGE.sub("", " ".join(map(sentence, printed.splitlines())))
        assert re.search(text, shown)
        tab.page.keyboard.press("Escape")
    assert (ann.submission(number).state, ann.submission(lab.grid).state) == ("running", "failed")


def test_extension_asks_for_a_unit_and_is_not_repeated_after_a_lost_reply(tab, lab, ann):
    number = lab.submit("ann", "running", timeout="1h")
    tab.open(f"run?number={number}").press("Extend")
    tab.dialog.get_by_label("Additional time").fill("2")
    expect(tab.dialog).to_contain_text("needs a unit, such as 2m or 2h")
    tab.dialog.get_by_label("Additional time").fill("2h")

    def lose_reply(route):
        route.fetch()
        route.abort()

    tab.page.route(lambda url: "/change?" in url and "dry_run" not in url, lose_reply, times=1)
    tab.dialog.get_by_role("button", name="Extend time limit").click()
    expect(tab.dialog).to_contain_text("may or may not have taken effect")
    expect(tab.dialog).to_contain_text("already been carried out")
    tab.confirm("Extend time limit")

    expect(tab.page.locator(".toast")).to_contain_text(re.compile(r"left is 2 h \d+ min, until"))
    until(lambda: ann.submission(number).records[0].timeout == 3 * 3600)
    tab.shows(re.compile(r"2h \d+m left"))


def test_sweep_offers_only_the_actions_that_apply_and_has_one_state(tab, lab, ann):
    command = "[ $MESOS_PY_INSTANCE != 0 ] && exec sleep 600"
    number = lab.submit("ann", "running", command=command, instances=3, parallel=1)

    def states():
        return [each.run_state for each in ann.submission(number).records]

    def act(label, verb):
        tab.press(label)
        tab.confirm(verb)

    until(lambda: states() == ["failed", "running", "waiting"])
    # A link to the submission's job leads to the run, whose page has no way to add a second run.
    tab.open(f"job?name={ann.submission(number).job}")
    offered = ["Download results", "Move to front", "Hold", "Requeue failed", "Cancel"]
    expect(buttons(tab)).to_have_text(offered)
    act("Hold", "Hold run")
    tab.shows("1 held")
    act("Release", "Release run")
    tab.shows("1 waiting")
    act("Cancel", "Cancel run")
    expect(tab.page.locator(".toast")).to_have_text("Cancelled 2 indices.")
    expect(tab.main.locator(".page-header .badge")).to_have_text("cancelled")
    act("Requeue", "Requeue run")
    until(lambda: states() == ["failed", "running", "waiting"])
    act("Requeue failed", "Requeue indices")
    assert states() == ["waiting", "running", "waiting"]
    expect(tab.main.locator(".page-header .badge")).to_have_text("running")


def test_log_of_a_failed_attempt_stays_open_when_the_run_starts_again(tab, lab, ann):
    number = lab.submit("ann", "failed", command='echo "task $MESOS_TASK_ID"; exit 1')
    first = ann.submission(number).records[0].task_id
    tab.open(f"run?number={number}&tab=stdout").shows(first)
    ann.requeue(number)
    tab.shows("from an earlier attempt", first)
    tab.press("Show the latest attempt")
    tab.shows(ann.wait(number).records[0].task_id)


def test_run_no_longer_offers_results_that_were_deleted(tab, lab):
    number = lab.submit("ann", "succeeded", command="echo 1 > score")
    tab.open(f"run?number={number}").shows("left 1 file")
    assert lab.cli("rm", str(number), principal="ann").out.endswith(b"removed 1 sandbox\n")
    expect(tab.main).not_to_contain_text("left 1 file")


def test_waiting_run_shows_its_start_and_no_run_time(tab, lab, ann):
    lab.submit("ann", "running", gpus=1, timeout="3h")
    tab.open(f"run?number={lab.submit('ann', 'pending', gpus=1, timeout='1h')}")
    tab.shows("waiting", re.compile(r"Start(within|in about) [23]h"))
    expect(tab.main).not_to_contain_text("Run time")


def test_stopped_schedule_resumes_without_running(tab, lab):
    job = {"name": "nightly", "type": "batch", "command": "true", "user": USERS["ann"]}
    lab.jobs["ann"].apply(job | {"schedule": {"cron": "@yearly"}})
    tab.open("runs?state=named").follow("nightly")
    assert "would stop the schedule of 'nightly'" in " ".join(dry_run(tab, "Stop"))
    tab.confirm("Stop job")
    tab.press("Resume")
    tab.confirm("Resume job")
    tab.shows("scheduled", "Next run")
    assert lab.jobs["ann"].request("GET", "/jobs/nightly")["runs"] == []


def test_change_is_refused_for_another_tenant_or_if_it_no_longer_applies(lab, ann):
    number = lab.submit("ann", "running", timeout="1h")
    before = ann.submission(number)

    def get(name, path, body=None):
        headers = {"X-Requested-With": "test"}
        return request(lab.identity(name), lab.http_port, f"/ui/api/{path}", body, headers=headers)

    def status(name, query):
        return get(name, f"change?{query}&request_id=r", {"duration": "1h"})[0]

    for action in ("cancel", "hold", "release", "requeue", "rerun"):
        query = f"change=run&number={number}&action={action}"
        assert (status("dan", query), status("ben", query)) == (403, 404), action
    assert status("ann", f"change=run&number={number}&action=requeue") == 409
    prefix, revision = json.loads(get("ann", f"run?number={number}")[1])["extension"].values()
    query = f"change=extend&prefix={prefix}&revision="
    found = status("dan", query + revision), status("ben", query + revision)
    assert (*found, status("ann", f"{query}stale")) == (403, 409, 409)
    assert get("ben", f"download-results?number={lab.grid}")[0] == 404
    assert ann.submission(number).records == before.records
