"""Two Unix accounts on a login host, each with its own `mesos-py console` and browser.

The accounts exist only in the mount namespaces of the agent and of their own commands.
"""

import json
import os
import shlex
import shutil
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from urllib.parse import urlencode

import pytest
from playwright.sync_api import expect

from bench.console.browser import FLAGS
from mesos_py.operator import OperatorClient
from mesos_py.security.identity import Identity
from tests.kit.agent.secure import reachable_directory
from tests.kit.browser import Tab
from tests.kit.console_command import console_command
from tests.kit.forkserver import run_command
from tests.kit.lab import UIDS, with_mounts
from tests.kit.local import LIMIT_S, MESOS_PY, environment
from tests.kit.machines.stand_in import StandInHost
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("chromium", "root", "unshare")

# The ports are fixed, so each daemon has its own loopback address.
MASTER, AGENT = "127.87.0.1", "127.87.0.2"
AGENT_UNIT, WAIT = "mesos-py-agent", "--wait=10m"
GROUP_ID = 100


class LoginLab:
    """A cluster from `setup` that admits everyone, and whose only agent is a login host."""

    def __init__(self, directory, stack):
        self.directory, self.socket = directory, directory / "login.sock"
        rows = (f"{n}:*:{uid}:{GROUP_ID}::{directory / n}:/bin/sh\n" for n, uid in UIDS.items())
        (directory / "passwd").write_text(Path("/etc/passwd").read_text() + "".join(rows))
        self.with_accounts = with_mounts({"/etc/passwd": directory / "passwd"})
        self.prod = directory / "prod"
        master, self.agent = (
            stack.enter_context(closing(StandInHost(directory / name)))
            for name in ("master", "agent")
        )
        master.setup("cluster", self.prod, MASTER)
        master.setup("master", f"--join={self.prod}/{MASTER}.token", f"--set=ip={MASTER}", WAIT)
        flags = ["isolation=posix", "enforce-container-disk-quota=false", "tasks-on-exit=end"]
        flags += [f"ip={AGENT}", f"login-socket={self.socket}", "resources=cpus:4;mem:4096"]
        options = [f"--join={self.prod}/agents.token", f"--name={AGENT}", WAIT]
        self.agent.mesos_py = (*self.with_accounts, *MESOS_PY)
        self.agent.setup("agent", *options, *(f"--set={each}" for each in flags))
        self.security("admit", "*", "--login-host", AGENT)
        until(self.socket.exists)

    def security(self, command, *arguments):
        argv = [*MESOS_PY, "security", command, str(self.prod), *arguments, "--apply"]
        done = run_command(argv, self.directory, environment())
        assert done.returncode == 0, done.stderr

    def task_route(self, user):
        with OperatorClient(identity=Identity.from_directory(self.prod / "admin")) as operator:
            (task,) = (each for each in operator.tasks() if f"work-of-{user}" in each.name)
        return "task?" + urlencode({"framework": task.framework_id.value, "id": task.task_id.value})


class Person:
    """An account, with `tab` open on the account's own console."""

    def __init__(self, lab, name, chromium, stack):
        self.name, self.home, uid = name, lab.directory / name, UIDS[name]
        self.home.mkdir(0o700)
        os.chown(self.home, uid, GROUP_ID)
        account = f"--reuid={uid}", f"--regid={GROUP_ID}", "--clear-groups", "--pdeathsig=keep"
        self._as_account = *lab.with_accounts, "setpriv", *account
        self._env = environment() | {"MESOS_PY_LOGIN_SOCKET": str(lab.socket)}
        self._env |= dict.fromkeys(("HOME", "XDG_STATE_HOME", "TMPDIR"), str(self.home))
        command = "echo hello $(whoami); exec sleep 600"
        done = self.attempt("run", "--detach", f"--name=work-of-{name}", command)
        assert done.returncode == 0, done.stderr
        origin = stack.enter_context(console_command([*self._as_account, *MESOS_PY], self._env))
        self.tab = Tab(stack.enter_context(self._browser(chromium)), origin)

    @contextmanager
    def _browser(self, chromium):
        # Root may use anyone's console, so the browser must run as the account.
        program = self.home / "chromium"
        command = shlex.join([*self._as_account, shutil.which("chromium")])
        program.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        program.chmod(0o755)
        (profile := self.home / "profile").mkdir()
        shutil.chown(profile, UIDS[self.name], GROUP_ID)
        with chromium.launch_persistent_context(
            profile, executable_path=program, args=FLAGS, env=self._env
        ) as context:
            context.set_default_timeout(LIMIT_S * 1000)
            yield context

    def attempt(self, *arguments):
        return run_command([*self._as_account, *MESOS_PY, *arguments], self.home, self._env)

    def login_lifetime_s(self):
        state = json.loads(next(self.home.glob("mesos-py/login-*/login.json")).read_text())
        return 2 * (state["expires_s"] - state["renew_s"])


def test_each_account_has_its_own_console_which_explains_a_lost_login(browser):
    with reachable_directory() as directory, ExitStack() as stack:
        lab = LoginLab(directory, stack)
        ann, ben = (Person(lab, name, browser.browser_type, stack) for name in UIDS)

        for person, other in ((ann, ben), (ben, ann)):
            tab, page = person.tab.open(), person.tab.page
            expect(page.get_by_text(f"Signed in as @{person.name}")).to_be_visible()
            mine = tab.main.get_by_role("region", name="My work")
            expect(mine).to_contain_text(f"work-of-{person.name}")
            others = tab.main.get_by_role("region", name="Running work of other users")
            expect(others).to_contain_text(f"work-of-{other.name}")
            expect(mine).not_to_contain_text(f"work-of-{other.name}")

        for person, other in ((ann, ben), (ben, ann)):
            tab, page = person.tab, person.tab.page
            tab.open(f"{lab.task_route(person.name)}&tab=stdout").shows(f"hello {person.name}")
            tab.open(f"{lab.task_route(other.name)}&tab=stdout").shows("Not found")
            for path in ("", "api/session"):
                refused = page.goto(f"{other.tab.origin}/ui/{path}")
                assert (refused.status, "another user's" in refused.text()) == (403, True)
            tab.open("agents").shows(AGENT)

        lab.security("revoke", "@ben")
        ben.tab.shows("You are not logged in", "revoked the account ben")
        # The command sends its own login, so a token in the page could not help.
        expect(ben.tab.main.get_by_label("Token or secret")).to_have_count(0)

        lab.security("admit", "--valid-for=10s")
        until(lambda: ann.login_lifetime_s() < 60)
        lab.agent.stop(AGENT_UNIT)
        ann.tab.shows("You are not logged in", "login has expired", "its agent does not answer")

        lab.security("admit", "--valid-for=1h")
        lab.agent.restart(AGENT_UNIT)
        until(lambda: ann.attempt("login").returncode == 0)
        ann.tab.shows("Agents", AGENT)
        assert ann.tab.errors + ben.tab.errors == []
