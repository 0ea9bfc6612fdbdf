"""The reply to GET /v2/info. It adds no keys of its own, because clients fail on unknown keys."""

from __future__ import annotations

from typing import Final

from mesos_py.base.address import Address
from mesos_py.version import VERSION

# Marathon clients compare this version numerically to choose their format for app definitions.
MARATHON_VERSION: Final = "1.11.0"


def server_info(leader: Address, scheme: str, *, is_ha: bool) -> dict[str, object]:
    """Describe the leading master as a Marathon server."""
    return {
        "name": "marathon",
        "version": MARATHON_VERSION,
        "buildref": f"mesos-py-{VERSION}",
        "elected": True,
        "leader": str(leader),
        # There is no single ID, because jobs run under several frameworks.
        "frameworkId": None,
        "marathon_config": {
            "checkpoint": True,
            "executor": "//cmd",
            "features": [],
            "framework_name": "marathon",
            "ha": is_ha,
            "hostname": leader.host,
            "master": str(leader),
            "mesos_leader_ui_url": f"{scheme}://{leader}/",
            "mesos_role": "*",
            "webui_url": f"{scheme}://{leader}/",
        },
        "zookeeper_config": {},
        "http_config": {"http_port": leader.port, "https_port": leader.port},
    }
