"""Whom a daemon serves with which settings, and whom a client trusts."""

import errno
import os
import socket

import pytest

from agent import security as agent_security
from master import security as master_security
from mesos_py.base.address import Address
from mesos_py.errors import HostNotReady, InvalidValue
from mesos_py.host import socket_owners
from mesos_py.security import own_account

DAEMONS = pytest.mark.parametrize(
    ("flags_class", "exposure_of"),
    [
        (master_security.MasterSecurityFlags, master_security.exposure_of),
        (agent_security.AgentSecurityFlags, agent_security.exposure_of),
    ],
)


@DAEMONS
@pytest.mark.parametrize("ip", ["0.0.0.0", "::", "192.0.2.1", "gpu1"])
def test_other_address_needs_security_or_insecure(flags_class, exposure_of, ip, tmp_path):
    logins = {name: True for name in vars(flags_class()) if name.startswith("authenticate_")}
    tls = {"tls_cert_file": tmp_path / "cert.pem"}
    for partial in ({}, logins, tls, {**logins, **tls, "authenticate_http_readonly": False}):
        exposure = exposure_of(flags_class(**partial))
        assert exposure.is_owner_only
        exposure.check("127.0.0.1")
        with pytest.raises(InvalidValue, match=r"not a loopback.*--security-dir.*--insecure"):
            exposure.check(ip)
    for enough in ({"insecure": True}, {"security_dir": tmp_path}, {**logins, **tls}):
        exposure = exposure_of(flags_class(**enough).with_security_defaults())
        exposure.check(ip)
        assert not exposure.is_owner_only
        assert (exposure.warning(ip) is not None) == ("insecure" in enough)


@DAEMONS
def test_daemon_does_not_start_if_the_kernel_cannot_name_its_clients(
    flags_class, exposure_of, monkeypatch
):
    def fail():
        raise OSError(errno.EAFNOSUPPORT, "no netlink")

    monkeypatch.setattr(socket_owners, "require_support", fail)
    with pytest.raises(HostNotReady, match=r"no netlink.*--security-dir.*--insecure"):
        exposure_of(flags_class()).check("127.0.0.1")


@pytest.mark.parametrize(
    ("euid", "sudo", "trusted"),
    [(1000, "", {0, 1000}), (0, "", {0}), (0, "1000", {0, 1000}), (7, "1000", {0, 7})],
)
def test_caller_of_sudo_is_trusted_only_by_root(monkeypatch, euid, sudo, trusted):
    monkeypatch.setattr(os, "geteuid", lambda: euid)
    monkeypatch.setenv("SUDO_UID", sudo)
    assert own_account.trusted_uids() == trusted


@pytest.mark.parametrize("host", ["localhost", "127.0.0.1", "0.0.0.0", "::ffff:127.0.0.1", "127.1"])
def test_every_spelling_of_loopback_resolves_to_the_checked_address(host):
    with socket.create_server(("127.0.0.1", 0)) as server:
        assert str(own_account.resolve(Address(host, server.getsockname()[1]))) == "127.0.0.1"


def test_address_of_another_host_is_not_checked():
    assert own_account.resolve(Address("192.0.2.1", 5060)) is None
