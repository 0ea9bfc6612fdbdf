"""How `doctor` gathers facts from HTTP ports, this host and its options."""

import asyncio
import email.utils
import json
import socket
import ssl
import time
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from click.testing import CliRunner

from mesos_py.base.address import Address
from mesos_py.cli.commands.doctor import host
from mesos_py.cli.commands.doctor.command import command
from mesos_py.cli.commands.doctor.facts import Unknown
from mesos_py.cli.commands.doctor.host import inspect_host
from mesos_py.cli.commands.doctor.probe import DENIED, Prober
from mesos_py.security.identity import Identity
from tests.kit import pki


async def probe(status, page):
    async def answer(request):
        if request.path == "/metrics":
            return web.Response(status=status, body=page)
        return web.Response(headers={"Date": email.utils.formatdate(time.time() + 3600)})

    async with RawTestServer(answer) as server:
        address = Address(server.host, server.port)
        return await asyncio.to_thread(Prober(Identity(), 90).probe, "agent", address)


@pytest.fixture
def doctor():
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        common = ["--json", "--master", str(Address(*closed.getsockname()))]
        yield lambda *args, **env: CliRunner().invoke(command, [*common, *args], env=env)


async def test_probe_measures_the_clock_without_the_metrics_permission():
    found = await probe(403, b"")
    assert abs(found.clock.seconds - 3600) <= found.clock.error_s
    assert found.metrics is DENIED


@pytest.mark.parametrize(
    ("status", "page"), [(500, b""), (200, b"\xff\n"), (200, b"mesos_py_agent_max_fds many\n")]
)
async def test_broken_metrics_page_is_unknown(status, page):
    assert isinstance((await probe(status, page)).metrics, Unknown)


def test_controllers_are_read_from_both_cgroup_versions(tmp_path, monkeypatch):
    (tmp_path / "cgroup.controllers").write_text("cpu io\n")
    mounts = [
        SimpleNamespace(fstype="cgroup2", opts="rw", mountpoint=tmp_path),
        SimpleNamespace(fstype="cgroup", opts="ro,memory"),
    ]
    monkeypatch.setattr(psutil, "disk_partitions", lambda all: mounts)
    found = inspect_host(tmp_path).controllers
    assert (found["cpu"], found["memory"]) == (True, False)


def test_disk_of_a_dangling_work_directory_link_is_unknown(tmp_path):
    (tmp_path / "link").symlink_to("unmounted")
    assert isinstance(inspect_host(tmp_path / "link").disk, Unknown)
    assert inspect_host(tmp_path / "new/work").disk["work_dir_size_bytes"] > 0


def test_host_is_still_checked_without_a_master(doctor, tmp_path):
    ended = doctor("--host", "--work-dir", str(tmp_path))
    statuses = {row["subject"]: row["status"] for row in json.loads(ended.stdout)}
    assert (ended.exit_code, statuses["leader"], statuses["agents"]) == (1, "problem", "skipped")
    assert statuses[str(tmp_path)] != "skipped"


def test_unusable_identity_is_a_problem_that_skips_the_cluster(doctor, tmp_path):
    (tmp_path / "ca.pem").write_text("not a certificate")
    first, *rest = json.loads(doctor(MESOS_PY_IDENTITY=str(tmp_path)).stdout)
    assert (first["check"], first["status"]) == ("certificate", "problem")
    assert {row["status"] for row in rest} == {"skipped"}


@pytest.mark.parametrize("args", [("--work-dir", "data"), ("--timeout", "0s"), ("--master", "a:b")])
def test_invalid_option_is_named_in_the_error(doctor, args):
    assert doctor(*args).exception.message.startswith(args[0])


@pytest.mark.parametrize("days", [-1, 5])
@pytest.mark.parametrize(("first", "authority"), [("daemon", ""), ("issuer", "CN=issuer")])
async def test_probe_finds_the_first_certificate_to_expire(tmp_path, first, authority, days):
    lifetimes = {"daemon": 90, "issuer": 90, first: days}
    root = pki.issue("root", ca=True)
    issuer = pki.issue("issuer", root, ca=True, days=lifetimes["issuer"])
    daemon = pki.issue("daemon", issuer, days=lifetimes["daemon"])
    pki.write_identity(tmp_path, [root], daemon, issuer)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "cert.pem", tmp_path / "key.pem")
    prober = Prober(Identity(ca_file=tmp_path / "ca.pem", token="secret"), 90)
    requests = []

    async def answer(request):
        requests.append(request.path)
        return web.Response()

    server = RawTestServer(answer)
    await server.start_server(ssl=context)
    async with server:
        address = Address(server.host, server.port)
        found = await asyncio.to_thread(prober.probe, "agent", address)
        diagnosed = await asyncio.to_thread(prober.diagnose, address)
    earliest = min(each.certificate.not_valid_after_utc for each in (daemon, issuer))
    assert (found.expires_s, found.authority) == (earliest.timestamp(), authority)
    assert found.expired == diagnosed.expired == (days < 0)
    assert requests == ([] if found.expired else ["/version", "/metrics"])


def test_full_disk_from_the_local_masters_configuration_is_named(doctor, tmp_path, monkeypatch):
    (config := tmp_path / "master.conf").write_text('[master]\nwork-dir = "/srv/master"\n')
    full = {"size_bytes": 1 << 30, "free_bytes": 0, "inodes": 0, "free_inodes": 0}
    disks = {Path("/srv/master"): {f"work_dir_{name}": value for name, value in full.items()}}
    monkeypatch.setattr(host, "disk_values", disks.__getitem__)
    rows = json.loads(doctor(MESOS_PY_MASTER_CONFIG=str(config)).stdout)
    assert "/srv/master is full" in rows[0]["message"]
    assert not [row for row in rows if "firewall" in row["fix"] or "certificate" in row["fix"]]
