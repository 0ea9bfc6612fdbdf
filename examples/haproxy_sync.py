"""Keep an HAProxy backend in step with the ready instances of a service.

    python examples/haproxy_sync.py JOB PORT_NAME SOCKET BACKEND

The backend needs a `server-template` with enough servers; see docs/reference/jobs/services.md.
"""

from __future__ import annotations

import socket
import sys
import time

from frameworks.jobs.client import JobClient
from mesos_py.errors import MesosPyError

IN_MAINTENANCE = 1


def ask(path: str, command: str) -> str:
    """Run a command of HAProxy's runtime API."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(path)
        connection.sendall(f"{command}\n".encode())
        with connection.makefile() as reply:
            return reply.read()


def sync(path: str, backend: str, wanted: set[tuple[str, int]]) -> None:
    """Enable an HAProxy server for each new address, then disable servers not in `wanted`."""
    lines = ask(path, f"show servers state {backend}").strip().splitlines()
    enabled, spare = {}, []
    for line in lines[2:]:
        row = dict(zip(lines[1].split()[1:], line.split(), strict=True))
        if int(row["srv_admin_state"]) & IN_MAINTENANCE:
            spare.append(row["srv_name"])
        else:
            enabled[row["srv_addr"], int(row["srv_port"])] = row["srv_name"]
    new = wanted - enabled.keys()
    for (address, port), name in zip(new, spare, strict=False):
        server = f"set server {backend}/{name}"
        ask(path, f"{server} addr {address} port {port}; {server} state ready")
    for withdrawn in enabled.keys() - wanted:
        ask(path, f"set server {backend}/{enabled[withdrawn]} state maint")
    if len(new) > len(spare):
        raise MesosPyError(f"backend {backend} has too few servers for {len(wanted)} instances")


def main(job: str, port: str, path: str, backend: str) -> None:
    query = {"job": job, "port": port}
    with JobClient() as client:
        while True:
            try:
                reply = client.request("GET", "/endpoints", query)
                found = {(socket.gethostbyname(e["host"]), e["port"]) for e in reply["endpoints"]}
                sync(path, backend, found)
                query["after"] = reply["revision"]
            except (MesosPyError, OSError) as error:
                # Retry after a pause. HAProxy keeps using its current servers until then.
                print(error, file=sys.stderr)
                query.pop("after", None)
                time.sleep(1)


if __name__ == "__main__":
    if len(sys.argv) != 5:
        sys.exit(__doc__)
    main(*sys.argv[1:])
