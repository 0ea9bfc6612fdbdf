"""The TCP ports on which a test's processes listen."""

import contextlib
import ipaddress

import psutil


def listening(*pids: int) -> set[tuple[str, str]]:
    """Return (program, address) for each listening socket of these processes and their children."""
    found = set()
    for root in map(psutil.Process, pids):
        for process in (root, *root.children(recursive=True)):
            with contextlib.suppress(psutil.NoSuchProcess):
                for each in process.net_connections("tcp"):
                    if each.status == psutil.CONN_LISTEN:
                        found.add((process.name(), each.laddr.ip.removeprefix("::ffff:")))
    return found


def assert_only_loopback(*pids: int) -> None:
    """Assert that the processes listen somewhere, and only on loopback addresses."""
    found = listening(*pids)
    exposed = {each for each in found if not ipaddress.ip_address(each[1]).is_loopback}
    assert found
    assert not exposed, exposed
