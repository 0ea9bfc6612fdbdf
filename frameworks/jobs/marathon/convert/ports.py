"""Convert the networks and ports of a Marathon app."""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.spec.network import MAX_PORTS
from frameworks.jobs.marathon.convert.containers import NO_NETWORKS
from frameworks.jobs.marathon.convert.report import Report
from frameworks.jobs.marathon.convert.schema import (
    Json,
    Table,
    choice,
    integer,
    list_of,
    map_of,
    path,
    record,
    refused,
    text,
)

_BRIDGE: Final = "container/bridge"
# The number, protocol, name and labels of a port that the user did not define.
_DEFAULTS: Final[tuple[object, ...]] = (0, "tcp", "default", {})
PORT: Final = integer(0, 65535)


def _port(where: str, port: Json, report: Report) -> Json:
    for key in port["labels"]:
        if key.upper().startswith("VIP"):
            report.warn(path(f"{where}.labels", key), "is only a label; there are no virtual IPs")
    return port | {"protocol": port["protocol"].replace("tcp,udp", "udp,tcp")}


_SHARED: Final[Table] = {
    "name": text,
    "protocol": (choice("tcp", "udp", "udp,tcp", "tcp,udp"), "tcp"),
    "labels": (map_of(text), {}),
}
_NUMBERS: Final[Table] = dict.fromkeys(("containerPort", "hostPort", "servicePort"), (PORT, 0))
_DEFINITION: Final = record({"port": (PORT, 0), **_SHARED}, _port)
_MAPPING: Final = record({**_NUMBERS, **_SHARED, "networkNames": refused(NO_NETWORKS)}, _port)
NUMBERS: Final = list_of(PORT, MAX_PORTS)
DEFINITIONS: Final = list_of(_DEFINITION, MAX_PORTS)
MAPPINGS: Final = list_of(_MAPPING, MAX_PORTS)


def is_bridged(app: Json) -> bool:
    """Return whether a normalized app uses a bridge network."""
    return bool(app["networks"][0]["mode"] == _BRIDGE)


def normalize(app: Json, report: Report) -> None:
    """Rewrite an app to have `networks`, and `portDefinitions` or `container.portMappings`."""
    container = app.get("container", {})
    old = container.get("docker", {}).pop("network", None)
    app["networks"] = app.get("networks") or [{"mode": _BRIDGE if old == "BRIDGE" else "host"}]
    if old and (old == "BRIDGE") != is_bridged(app):
        report.refuse("container.docker.network", old, "contradicts networks")
    defined_at, definitions = _pop_definitions(app, report)
    mapped_at, mappings = _pop_mappings(container, report)
    if not is_bridged(app):
        if mappings:
            report.warn(mapped_at, "ignored without a bridge network")
        default = [_DEFINITION("", {"name": "default"}, report)]
        app["portDefinitions"] = default if definitions is None else definitions
        return
    if mappings is None:
        mappings = [] if definitions else [_MAPPING("", {"name": "default"}, report)]
    # Marathon before 1.5 repeats the port mappings as port definitions. Warn only if a definition
    # differs from its mapping.
    echoed = [_as_mapping(each) for each in definitions or ()]
    pairs = zip(echoed, mappings, strict=False)
    if any(v not in (*_DEFAULTS, used.get(k)) for echo, used in pairs for k, v in echo.items()):
        report.warn(defined_at, f"ignored where {mapped_at} has a port at the same position")
    if app["requirePorts"]:
        report.warn("requirePorts", "ignored with a bridge network, where hostPort fixes a port")
        app["requirePorts"] = False
    container = app.setdefault("container", {"type": "MESOS", "volumes": []})
    container["portMappings"] = mappings + echoed[len(mappings) :]


def _as_mapping(definition: Json) -> Json:
    shared = {key: value for key, value in definition.items() if key != "port"}
    return {"containerPort": 0, "hostPort": 0, "servicePort": definition["port"], **shared}


def _pop_definitions(app: Json, report: Report) -> tuple[str, list[Json] | None]:
    numbers, definitions = app.pop("ports", None), app.pop("portDefinitions", None)
    if numbers is not None and not definitions:
        return "ports", [_DEFINITION("", {"port": each}, report) for each in numbers]
    if numbers and numbers != [each["port"] for each in definitions]:
        report.refuse("ports", numbers, "contradicts portDefinitions")
    return "portDefinitions", definitions


def _pop_mappings(container: Json, report: Report) -> tuple[str, list[Json] | None]:
    old = container.get("docker", {}).pop("portMappings", None)
    mappings = container.pop("portMappings", None)
    if old is not None and not mappings:
        return "container.docker.portMappings", old
    if old and old != mappings:
        report.refuse("container.docker.portMappings", old, "contradicts container.portMappings")
    return "container.portMappings", mappings


def job_ports(app: Json) -> list[Json]:
    """Return the job's `ports`, in the same order as the app's ports."""
    given = app["container"]["portMappings"] if is_bridged(app) else app["portDefinitions"]
    ports = []
    for position, each in enumerate(given):
        unnamed = f"port{position}"
        if any(other.get("name") == unnamed for other in given):
            unnamed += "_"
        port = {
            "name": each.get("name", unnamed),
            "host": each.get("port" if app["requirePorts"] else "hostPort"),
            "container": each.get("containerPort"),
            "protocol": {"udp": "udp", "udp,tcp": "tcp,udp"}.get(each["protocol"]),
            "service": each.get("servicePort") or each.get("port"),
            "labels": each["labels"],
        }
        ports.append({key: value for key, value in port.items() if value})
    return ports


def check_distinct(app: Json, ports: list[Json], report: Report) -> None:
    """Warn about a repeated service port, whose endpoints a load balancer would mix."""
    numbers = [(each["service"], each.get("protocol")) for each in ports if "service" in each]
    where = "container.portMappings" if is_bridged(app) else "portDefinitions"
    for number in sorted({each[0] for each in numbers if numbers.count(each) > 1}):
        report.warn(where, f"service port {number} is used twice")
