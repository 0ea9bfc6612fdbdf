"""The reply to GET /v2/info. It has only Marathon's keys, because clients fail on others."""

from __future__ import annotations

from typing import Final

from mesos_py.base.address import Address
from mesos_py.version import VERSION

# Clients compare this numerically to choose the format of apps.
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
