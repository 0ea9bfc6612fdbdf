"""Unix logins as the guides describe them, with a real archive, systemd, sshd and accounts."""

import json

import pytest

from tests.kit.machines.lab import CONSOLE, NEEDS, Lab
from tests.kit.waiting import until

pytestmark = pytest.mark.needs(*NEEDS)

SERVICE = 'name="web"\ntype="service"\ncpus=0.1\nmem=64\ncommand="exec sleep 1000000000"\n'


def refusal(lab, user, command, **options):
    done = lab.attempt(user, command, **options)
    return done.stderr if done.returncode else ""


def test_five_commands_lead_to_jobs_and_consoles_until_an_account_is_removed(tmp_path, archive):
    with Lab(tmp_path, archive, "gpu1", "gpu2") as lab:
        outputs = lab.follow("install.md", "Install from a laptop")
        lab["laptop"].sh("ln -s /home/ops/mesos-py-*/bin/mesos-py /usr/local/bin")
        outputs += lab.follow("install.md", "Run a job", "ann")
        assert (len(outputs), outputs[3], json.loads(outputs[4])["principal"]) == (5, "ann", "@ann")
        for host in ("gpu1", "gpu2"):
            # On cgroup v1, a reload removes some of an idle agent's cgroups.
            lab[host].sh("systemctl daemon-reload")
        # The kernel names the account, whatever the variables say.
        assert lab.sh("bob", "ssh gpu1 USER=ann LOGNAME=ann mesos-py run whoami") == "bob"
        assert json.loads(lab.sh("bob", CONSOLE, on="gpu1"))["principal"] == "@bob"
        assert not lab["gpu1"].sh("find /home/ann -name '*.pem'")

        assert "not authorized" in refusal(lab, "ann", "mesos-py run --user root id")
        assert "not a login host" in refusal(lab, "bob", "mesos-py login gpu2")
        assert "none of the admitted groups" in refusal(lab, "ops", "ssh gpu1 mesos-py queue")
        # Root's rights on the master do not travel to a laptop.
        assert "root cannot" in refusal(lab, "ops", "ssh gpu1 sudo mesos-py login")
        assert "not a Unix group" in refusal(lab, "ops", "mesos-py setup hosts --admit labb")

        # gpu2 is not a login host, so only the tasks of an account can log in there.
        lab.sh("bob", "for host in gpu1 gpu2; do ssh $host mesos-py slurm install bin; done")
        nested = "PATH=~/bin:$PATH; cd /; srun -w gpu2 sh -c "
        nested += "'srun --overlap whoami; sbatch --wrap true' </dev/null"
        assert lab.sh("bob", nested, on="gpu1").startswith("bob\nSubmitted batch job")
        lab.sh("bob", "mesos-py login gpu1")
        lab.sh("bob", "mesos-py shell --detach --name dev --host gpu2; mesos-py ssh setup")
        assert lab.sh("bob", "ssh dev.mesos mesos-py run whoami") == "bob"
        assert "only inside your shells" in refusal(lab, "bob", "ssh gpu2 mesos-py queue")
        issued = "mesos-py --identity mesos-py-cluster/admin run --host gpu2 --user bob"
        assert "identity 'admin'" in refusal(lab, "ops", f"{issued} -- mesos-py queue")
        lab["gpu1"].sh("systemctl restart mesos-py-master")
        lab["gpu2"].sh("systemctl restart mesos-py-agent")
        inside = "mesos-py exec dev -- sh -c 'mesos-py logout; mesos-py queue'"
        until(lambda: "@bob" in lab.attempt("bob", inside).stdout)
        lab.sh("bob", "mesos-py job cancel dev")
        lab["gpu1"].sh("systemctl stop mesos-py-agent")
        assert "gpu2" in lab.sh("bob", "ssh gpu1 mesos-py agents")
        lab["gpu1"].sh("systemctl start mesos-py-agent")

        lab.sh("ops", "ln -s mesos-py-cluster prod")
        lab["gpu2"].sh("groupadd vision; usermod -aG vision bob")
        lab.follow("logins.md", "Admit groups")
        lab.sh("bob", "mesos-py login gpu2; mesos-py run --role vision true")
        for user in ("ann", "bob"):
            lab.sh(user, "cat >web.toml; mesos-py job apply web.toml --wait", input=SERVICE)
        lab["gpu1"].sh("systemctl restart mesos-py-master")
        # `queue` fails as incomplete until the agents have re-registered.
        until(lambda: lab.attempt("ann", "mesos-py queue").returncode == 0)
        until(lambda: lab.attempt("ann", "mesos-py queue").stdout.count("web") == 2)
        assert lab.sh("ann", "mesos-py queue --user bob").count("web") == 1
        assert lab.sh("ann", "MESOS_PY_RELAY=always mesos-py job exec web -- whoami") == "ann"

        lab.follow("logins.md", "Remove a person")
        assert "revoked the account ann" in refusal(lab, "ann", "mesos-py queue")
        # Login hosts check their accounts after each change of the policy, and every minute.
        lab["gpu2"].sh("usermod -G '' bob")
        lab.sh("ops", "mesos-py security admit prod @ann --apply")
        until(lambda: "none of the admitted groups" in refusal(lab, "bob", "mesos-py queue"))
        report = lab.attempt("ops", "mesos-py --identity prod/admin doctor").stdout
        assert "but it has web@@bob (running)" in report
        assert lab.follow("logins.md", "Log in", "ann")[-1] == "ann"


@pytest.mark.extended
def test_attached_work_and_the_console_outlast_their_certificates(tmp_path, archive):
    with Lab(tmp_path, archive, "gpu1", "gpu2") as lab:
        lab.follow("install.md", "Install from a laptop")
        lab["laptop"].sh("ln -s /home/ops/mesos-py-*/bin/mesos-py /usr/local/bin")
        lab.sh("ops", "mesos-py security admit mesos-py-cluster --valid-for 30s --apply")
        lab.sh("ann", "mesos-py login gpu1")
        start, fetch = CONSOLE.strip().splitlines()
        polling = f"while kill -0 $run; do {fetch.split('||')[0]} >/dev/null || echo lost; sleep 1"
        run = "mesos-py run --no-rerun 'echo first; sleep 70; echo last' & run=$!"
        output = lab.sh("ann", f"{start}; {run}; {polling}; done; kill $COPROC_PID; wait $run")
        assert output == "first\nlast"
        lab.sh("ann", "mesos-py shell --detach --name dev --host gpu2; mesos-py ssh setup")
        # Inside the shell too, a stream outlasts its certificate, and the next command renews it.
        inside = "mesos-py exec dev -- sleep 70 && mesos-py run whoami"
        assert lab.sh("ann", f"ssh dev.mesos '{inside}'") == "ann"
        lab["gpu1"].sh("systemctl stop ssh")
        until(lambda: "run `mesos-py login`" in refusal(lab, "ann", "mesos-py queue"))
