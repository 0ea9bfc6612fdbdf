"""Interface selection and sampling, with a fake psutil and routing table."""

import itertools
import socket
from types import SimpleNamespace

import pytest

from agent.usage import network
from agent.usage.network import NetworkSampler, check_interface, default_interface
from mesos_py.errors import InvalidValue

ADDRESSES = {
    "lo": [(socket.AF_INET, "127.0.0.1"), (socket.AF_PACKET, "00:00:00:00:00:00")],
    "eth0": [(socket.AF_INET, "192.0.2.1"), (socket.AF_INET6, "fe80::1%eth0")],
    "eth1:0": [(socket.AF_INET, "192.0.2.129")],
    "eth1": [(socket.AF_INET6, "2001:db8::1")],
}
ROUTES = """\
Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT
* 00000000 00000000 0001 0 0 0 00000000 0 0 0
eth0 000200C0 00000000 0001 0 0 0 80FFFFFF 0 0 0
eth0 00000000 020200C0 0003 0 0 100 00000000 0 0 0
wan0 00000000 016433C6 0003 0 0 20 00000000 0 0 0
"""


class FakePsutil:
    def __init__(self):
        self.received = {"lo": 0, "eth0": 0, "eth1": 0, "wan0": 0}
        self.stats_error = None

    def net_io_counters(self, pernic, nowrap=True):
        return {k: SimpleNamespace(bytes_recv=n, bytes_sent=0) for k, n in self.received.items()}

    def net_if_stats(self):
        if self.stats_error:
            raise self.stats_error
        return {name: SimpleNamespace(speed=1000) for name in self.received}

    def net_if_addrs(self):
        return {
            name: [SimpleNamespace(family=family, address=ip) for family, ip in entries]
            for name, entries in ADDRESSES.items()
            if name.partition(":")[0] in self.received
        }


@pytest.fixture(autouse=True)
def host(monkeypatch, tmp_path):
    fake = FakePsutil()
    (tmp_path / "route").write_text(ROUTES)
    monkeypatch.setattr(network, "psutil", fake)
    monkeypatch.setattr(network, "ROUTE_TABLE", tmp_path / "route")
    monkeypatch.setattr(network, "time", SimpleNamespace(monotonic=itertools.count().__next__))
    return fake


@pytest.mark.parametrize(
    ("addresses", "expected"),
    [
        (["192.0.2.1", "127.0.0.1"], "eth0"),
        (["192.0.2.129"], "eth1"),
        (["2001:DB8:0::1"], "eth1"),
        (["fe80::1%eth0"], "eth0"),
        (["127.50.0.3"], "lo"),
        (["203.0.113.9", "192.0.2.1"], "eth0"),
        (["203.0.113.9", "0.0.0.0"], "wan0"),
    ],
)
def test_default_network_interface_has_the_agent_address_or_the_default_route(addresses, expected):
    assert default_interface(addresses) == expected


def test_unknown_interface_error_lists_the_available_ones():
    check_interface(None)
    check_interface("eth0")
    with pytest.raises(InvalidValue, match=r"network-interface.*eth9.*eth0, eth1, lo, wan0"):
        check_interface("eth9")


async def test_network_sampling_resumes_after_a_counter_reset_or_missing_interface(host):
    reports = []
    sampler = NetworkSampler("eth0", [], None, reports.append)
    for megabytes in (10, 11, 1, 3, None, 50, 53):
        if megabytes is None:
            del host.received["eth0"]
        else:
            host.received["eth0"] = megabytes * 1_000_000
        await sampler.sample()
    assert [usage and usage.received_mbps for usage in reports] == [8, 16, None, 24]


async def test_default_network_interface_is_reselected_when_the_current_one_disappears(host):
    reports = []
    sampler = NetworkSampler(None, ["192.0.2.1"], None, reports.append)
    await sampler.sample()
    del host.received["eth0"]
    for host.received["wan0"] in (5_000_000, 6_000_000):
        await sampler.sample()
    assert [usage.received_mbps for usage in reports] == [8]


async def test_host_without_a_suitable_interface_has_no_network_usage():
    network.ROUTE_TABLE.write_text(ROUTES.splitlines()[0])
    reports = []
    await NetworkSampler(None, ["0.0.0.0"], None, reports.append).sample()
    assert reports == [None]


@pytest.mark.parametrize(
    ("flag", "error", "expected"),
    [(None, None, 1000), (250, None, 250), (0, None, 0), (None, PermissionError(), 0)],
)
async def test_link_speed_comes_from_the_flag_or_the_interface_or_is_zero(
    host, flag, error, expected
):
    host.stats_error = error
    reports = []
    sampler = NetworkSampler("eth0", [], flag, reports.append)
    await sampler.sample()
    await sampler.sample()
    assert [usage.speed_mbps for usage in reports] == [expected]
