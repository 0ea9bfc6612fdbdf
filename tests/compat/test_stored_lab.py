"""The files of a GPU lab with Unix logins, as each release wrote them, are still read in full."""

import json
from dataclasses import asdict

import pytest
from google.protobuf.json_format import MessageToDict

from agent.checkpoint.migrate import migrate
from agent.checkpoint.store import Checkpoint
from agent.core.state.journal import Kind
from agent.devices import memo
from agent.sandboxes.results import Results
from master.backup import file as backups
from mesos_py.cli.commands.setup.hosts import release
from mesos_py.cli.commands.setup.hosts.inventory import Entry, Inventory
from mesos_py.security.authority import Authority
from mesos_py.security.defaults import Defaults
from mesos_py.security.directory.ca import read_certificate
from mesos_py.security.directory.state import read_state
from mesos_py.security.flags import SecurityFlags
from mesos_py.security.guard import Guard
from mesos_py.security.joining.token import parse_token
from mesos_py.security.known_masters import KnownMasters
from mesos_py.security.logins.store import StoredLogin
from mesos_py.security.policy.contents import PolicyText
from mesos_py.security.policy.keeper import PolicyKeeper
from mesos_py.security.tls import certificates
from tests.compat.retention import assert_retains, load, read_registry, since
from tests.compat.setup_cluster import AGENT, MASTER
from tests.kit.job_world.marathon import Marathon

pytestmark = since("0.5.0")

ALIAS = "lab.example"


@pytest.fixture(params=["sqlite", "zookeeper"])
async def world(request, stored):
    """Return a simulated cluster whose job scheduler has the stored records, and has not run."""
    records = await read_registry(stored / "lab/master", request.param)
    world = Marathon(0, start_wall_s=load(stored / "lab/jobs.json")["time"])
    world.shell.stop()
    world.shell.records = {key: data for key, data in records.items() if key.startswith("jobs/")}
    world.shell.start()
    return world


def test_submissions_keep_their_owner_results_and_extended_limit(fixtures, world):
    submissions = world.shell.peek("/submissions")["submissions"]

    assert_retains(submissions, load(fixtures / "lab/jobs.json")["submissions"])
    sweep, _, extended, _ = submissions
    assert {each["owner"] for each in submissions} == {"@sync"}
    assert [record["state"] for record in sweep["records"]] == ["succeeded"] * 3
    assert (extended["timeout"], extended["records"][0]["timeout"]) == (3600, 3 * 3600)


def test_held_submission_does_not_start_on_a_free_host(world):
    world.add_host(16)
    world.run_for(5)

    (held,) = world.shell.peek("/submissions", name="held")["submissions"]
    assert [(each["state"], each["cause"]) for each in held["records"]] == [("pending", "hold")]


def test_sweep_keeps_its_outputs_and_shell_keeps_its_terminal(world):
    sweep, _, _, shell = (
        world.shell.peek(f"/jobs/{each['job']}:export")["job"]
        for each in world.shell.peek("/submissions")["submissions"]
    )
    assert sweep["outputs"] == ["result.txt"]
    assert (shell["terminal"], shell["interactive"]) == (True, True)


def test_service_keeps_its_address(fixtures, world):
    addresses = world.shell.peek("/jobs/web")["addresses"]
    assert addresses == load(fixtures / "lab/service.json")["addresses"]
    assert addresses["http"].endswith(":8080")


def test_backup_keeps_its_records(fixtures):
    with (fixtures / "lab/cluster.backup").open("rb") as file:
        backup = backups.read(file, file.name)
    records = {key: data.hex() for key, data in backup.snapshot.records.items()}
    assert_retains([MessageToDict(backup.header), records], load(fixtures / "lab/backup.json"))
    assert {"accounts", "security-policy", "jobs/submissions/next"} < records.keys()


def test_checkpoint_keeps_the_running_tasks(stored):
    migrate(stored / "lab/agent")
    checkpoint = Checkpoint(stored / "lab/agent")
    try:
        task_ids = [key[1] for kind, key, _ in checkpoint.read() if kind is Kind.TASK]
    finally:
        checkpoint.close()
    names = {task_id.partition(".")[0].partition("-")[0] for task_id in task_ids}
    assert {"web", "extended", "dev"} <= names


def test_agent_keeps_the_outputs_of_the_sweep(fixtures):
    work_dir = fixtures / "lab/agent"
    results = Results(str(work_dir))
    assert len(results.ids()) == 3
    for container_id in results.ids():
        kept, written = (
            results.get(container_id),
            load(work_dir / "sandboxes/outputs" / container_id),
        )
        assert kept.patterns == written["patterns"] == ["result.txt"]
        assert (kept.is_trimmed, kept.is_fetching) == (written["is_trimmed"], False)


def test_withheld_gpus_keep_their_reasons(stored):
    written = load(stored / "lab/agent/devices.json")
    del written["format"]

    found = memo.read(stored / "lab/agent")

    assert_retains(asdict(found), written)
    first, second, _ = sorted(found.models)
    assert found.holds == {first: "the fan rattles"}
    assert "Xid 48" in found.xids[second]


@pytest.mark.parametrize("daemon", ["master", "agent"])
def test_policy_copy_still_admits_the_account_that_logged_in(stored, daemon):
    guard = Guard(SecurityFlags(acls='{"permissive": true}'))
    keeper = PolicyKeeper(guard, stored / "lab" / daemon)

    written = load(stored / "lab/policy.json")
    assert_retains(MessageToDict(keeper.revision), written["revision"])
    assert keeper.text == PolicyText.of(**written["policy"])
    admission = guard.policy.authorizer.admission
    assert admission.roles_for("sync", admission.accounts["sync"]) == ["lab/sync"]


def test_login_keeps_its_times_defaults_and_certificate(fixtures):
    directory = fixtures / "lab/login"
    state = StoredLogin(directory, directory / "socket").state()
    assert_retains(state._asdict(), load(directory / "login.json"))
    assert state.expires_s - state.renew_s == pytest.approx(12 * 3600)
    assert Defaults.from_directory(directory) == Defaults(f"{MASTER}:5060", "lab/sync", "sync")
    certificate = read_certificate(directory / "cert.pem")
    assert certificates.common_name(certificate) == "@sync"


@pytest.mark.parametrize("learner", ["agent", "login"])
def test_learned_list_of_masters_is_read(fixtures, learner):
    learned = KnownMasters(fixtures / "lab" / learner, f"{MASTER}:5060").learned
    cluster_id = load(fixtures / "lab/master/cluster.json")["cluster_id"]
    assert learned == (cluster_id, [MASTER], [ALIAS], 5060, 5050)


def test_security_directory_keeps_its_alias_and_its_login_host(stored):
    assert read_state(stored / "lab/prod/ca/state.json").aliases == (ALIAS,)
    admission = Authority(stored / "lab/prod").authorizer().admission
    assert (list(admission.hosts), admission.groups) == ([AGENT], {"nogroup": "lab/{user}"})


def test_join_tokens_of_format_2_are_read_with_their_alias(fixtures):
    texts = {path.stem: path.read_text() for path in fixtures.glob("lab/prod/*.token")}
    tokens = {name: asdict(parse_token(text, name)) for name, text in texts.items()}

    assert texts[MASTER].startswith("mesos-py-join-2.")
    assert tokens[MASTER]["aliases"] == (ALIAS,)
    assert_retains(tokens, load(fixtures / "lab/tokens.json"))


def test_inventory_of_hosts_names_the_release_of_the_manifest(fixtures):
    text = (fixtures / "lab/release.json").read_text()
    manifest = release.parse(text, "release.json")

    assert_retains(asdict(manifest), json.loads(text))
    assert Inventory(fixtures / "lab/prod").hosts == {
        MASTER: Entry(f"ops@{MASTER}", False, manifest.name),
        AGENT: Entry(f"ops@{AGENT}", True, manifest.name),
    }
