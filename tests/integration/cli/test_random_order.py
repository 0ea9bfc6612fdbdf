"""Everyday commands in random order at real daemons.

A command may be refused, as when it names a job that nobody has started yet. It may not end in an
internal error, print a traceback or hang.
"""

import random
import shlex
import subprocess

import pytest

from tests.kit.cluster import Cluster
from tests.kit.local import LIMIT_S, Ended, environment

# The exit codes of success, two kinds of refusal, a lost task, missing output and `--timeout`.
ORDERLY_CODES = {0, 1, 2, 4, 5, 124}
SMALL = "--cpus 0.1 --mem 32"
PREPARATION = (
    "slurm install slurm",
    "job apply web.toml",
    f"run --detach --role lab/cat --name later {SMALL} --hold true",
)
# Each role has one user, as in a lab, so that the role ends with that user's last command.
# An attached command has a timeout, because it may rightly wait behind the others.
CHANGES = (
    f"run --role lab/ann {SMALL} --timeout 3s true",
    f"run --role lab/ann {SMALL} --timeout 3s -n 2 --name pair false",
    "run --role lab/eve --cpus 2 --mem 32 -n 2 --together --timeout 1s sleep 600",
    "run --detach --role lab/bob --name train -n 3 --cpus 1 --mem 32 sleep 600",
    "job apply web.toml",
    "job scale web 2",
    "job delete web",
    "job release 1",
    "job cancel 2",
    "kill 2_0",
    "roles set lab/ann --weight 2",
    "roles set lab/ann --no-weight",
    "drain b --force",
    "reactivate b",
    "calendar create demo --role lab/bob --hosts b --start +1h --duration 1h --force",
    "calendar delete demo",
    "maintenance schedule --machine b --start +2h",
)
READS = (
    *("queue --gpus", "queue --json", "drain b --dry-run", "squeue --start", "sinfo", "sacct"),
    *("explain", "explain 1", "explain train", "explain --role lab/ann"),
    *("tasks --all", "agents", "frameworks", "offers", "roles", "usage", "top"),
    *("job status", "job status web", "job submissions", "logs pair", "job logs train"),
    *("calendar list", "maintenance status"),
)
SLURM_COMMANDS = ("squeue", "sinfo", "sacct")
WEB = 'name = "web"\ntype = "service"\ncommand = "sleep 600"\ncpus = 0.1\nmem = 32\n'


def commands_for(seed):
    """Return every command in random order, with `queue` after each change."""
    rng = random.Random(seed)
    groups = [[each, "queue"] for each in CHANGES] + [[each] for each in READS]
    rng.shuffle(groups)
    return [command for group in groups for command in group]


def run(cluster, command):
    """Run a command. Raises TimeoutExpired if it hangs."""
    program, *arguments = shlex.split(command)
    if program not in SLURM_COMMANDS:
        return cluster.cli(program, *arguments)
    argv, env = [cluster.directory / "slurm" / program, *arguments], environment(cluster.address)
    ended = subprocess.run(argv, env=env, capture_output=True, timeout=LIMIT_S)
    return Ended(ended.returncode, ended.stdout, ended.stderr)


@pytest.mark.parametrize(
    "seed", [1, *(pytest.param(n, marks=pytest.mark.extended) for n in range(2, 11))]
)
def test_everyday_commands_in_random_order_give_no_internal_error(tmp_path, seed):
    (tmp_path / "web.toml").write_text(WEB)
    typed = []
    # The cluster also fails the test if a daemon logs a traceback.
    with Cluster(tmp_path) as cluster:
        cluster.start_agent("a", "cpus:1.5;mem:1024")
        cluster.start_agent("b", "cpus:2;mem:1024")
        for command in PREPARATION:
            assert (ended := run(cluster, command)).code == 0, ended

        for command in commands_for(seed):
            ended = run(cluster, command)
            typed.append(f"{command}  # exit code {ended.code}")

            story = "\n".join([*typed, ended.err])
            assert ended.code in ({0} if command == "queue" else ORDERLY_CODES), story
            assert "internal error" not in ended.err, story
            assert "Traceback" not in ended.err, story
            assert "--help)" not in ended.err, f"the test's command is outdated:\n{story}"
