"""Job clients: local (no cluster), embedded tracker, and remote tracker over HTTP."""

from __future__ import annotations

import os
from typing import Final

from frameworks.mapreduce.client.base import Client
from frameworks.mapreduce.client.base import Target as Target
from mesos_py.base.master_address import DEFAULT_MASTER
from mesos_py.errors import InvalidValue
from mesos_py.security.defaults import default_master

TRACKER_VARIABLE: Final = "MESOS_PY_MAPREDUCE_TRACKER"
LOCAL_VARIABLE: Final = "MESOS_PY_MAPREDUCE_LOCAL"


def from_environment(target: Target) -> Target:
    """Return `target`, filled in from environment variables if it selects no mode."""
    if target.master is not None or target.local is not None or target.tracker is not None:
        return target
    local = os.environ.get(LOCAL_VARIABLE, "")
    if local:
        if not local.isdecimal():
            raise InvalidValue(LOCAL_VARIABLE, local, "must be a positive integer")
        return Target(local=int(local))
    tracker = os.environ.get(TRACKER_VARIABLE, "")
    if tracker:
        return Target(tracker=tracker)
    master = default_master()
    return Target(master=master, state=target.state, role=target.role)


def connect(target: Target, *, output: str = "", job_id: str = "") -> Client:
    """Create the client for `target`. The caller must close it.

    An embedded tracker without `state` gets a temporary state directory, derived from `output` and
    `job_id`. Raises Unavailable or MasterUnreachable.
    """
    chosen = from_environment(target)
    if chosen.local is not None:
        from frameworks.mapreduce.client.local import LocalClient

        return LocalClient(chosen.local)
    if chosen.tracker is not None:
        from frameworks.mapreduce.client.remote import RemoteClient

        return RemoteClient(chosen.tracker)
    from frameworks.mapreduce.client.embedded import EmbeddedClient, check_master
    from frameworks.mapreduce.tracker.state.directory import temporary_state_url

    check_master(chosen.master or DEFAULT_MASTER)
    state = chosen.state or temporary_state_url(output, job_id)
    return EmbeddedClient(chosen, state, temporary=not chosen.state)
