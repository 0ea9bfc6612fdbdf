"""Convert the Docker settings and volumes of Marathon, Chronos and Metronome."""

from __future__ import annotations

import re
from typing import Final

from frameworks.jobs.marathon.convert.report import Report
from frameworks.jobs.marathon.convert.schema import (
    REQUIRED,
    Json,
    Table,
    boolean,
    choice,
    list_of,
    map_of,
    record,
    refused,
    text,
    warned,
)
from mesos_py.errors import InvalidValue, shown

NO_SECRETS: Final = "there is no secret store; use secret_env or secret_files in a job file"
NO_NETWORKS: Final = "container networks are not supported; use host or bridge networking"
NO_CREDENTIALS: Final = (
    "is not supported; set registry_config in a job file, or --docker-config on the agents"
)
ANY_CONTAINERIZER: Final = (
    'agents that have Docker use it for the image, unless the job file sets containerizer = "runc"'
)

PRIVILEGED_OPTIONS: Final = ("cap-add", "device", "security-opt")
# The Docker options that agents accept, grouped by value format. A test keeps this list in sync
# with the agent's list.
_OPTIONS_BY_FORM: Final = {
    ("a value", ".+"): (
        *("cap-drop", "cpuset-cpus", "cpuset-mems", "dns", "dns-option", "dns-search"),
        *("domainname", "entrypoint", "group-add", "hostname", "h", "ipc", "label", "l"),
        *("mac-address", "pid", "runtime", "user", "u", "userns", "uts", "workdir", "w"),
        *PRIVILEGED_OPTIONS,
    ),
    ("an integer", "-?[0-9]+"): (
        "blkio-weight",
        "memory-swappiness",
        "oom-score-adj",
        "pids-limit",
    ),
    ("a size", "[0-9.]+ ?[A-Za-z]{0,3}"): ("memory-reservation", "shm-size"),
    ("true or false", "[01tf]?|[Tt]rue|TRUE|[Ff]alse|FALSE"): ("init", "read-only"),
    ("an absolute path", "/.*"): ("tmpfs",),
    ("NAME=VALUE", "[^=]+=.*"): ("env", "e", "storage-opt", "sysctl"),
    ("NAME:ADDRESS", "[^:]+:.*"): ("add-host",),
    ("NAME=SOFT[:HARD]", "[^=]+=-?[0-9]+(:-?[0-9]+)?"): ("ulimit",),
    ("SOURCE:TARGET[:ro]", "(/[^:]*|[^/:]+):/[^:]*(:r[ow])?"): ("volume", "v"),
}
OPTIONS: Final = {name: form for form, names in _OPTIONS_BY_FORM.items() for name in names}
_NETWORK_OPTIONS: Final = ("net", "network")
_DCOS_NAME: Final = re.compile(r"\w\.(thisdcos\.directory|mesos)(?![\w-]|\.\w)")


def text_with_hosts(where: str, value: object, report: Report) -> str:
    """Read a string, and warn about Mesos-DNS and DC/OS host names, which will not resolve."""
    if _DCOS_NAME.search(found := text(where, value, report)):
        report.warn(where, "has a Mesos-DNS or DC/OS host name, which mesos-py does not resolve")
    return found


def _is_network(parameter: Json) -> bool:
    return parameter["key"].lstrip("-") in _NETWORK_OPTIONS


def job_network(where: str, docker: Json, report: Report, *, bridged: bool) -> str | None:
    """Return the job's `network`. A Docker network parameter takes precedence over `bridged`."""
    usual = "bridge" if bridged else "host"
    names = [each["value"] for each in docker.get("parameters", ()) if _is_network(each)]
    if len(set(names)) > 1:
        report.refuse(where, ", ".join(names), "a job joins only one network")
    name = names[0] if names else usual
    if name != usual:
        report.warn(where, f"the job uses the network {shown(name)}, which the agents must have")
    return None if name == usual == "host" else name


def _parameter(where: str, given: Json, report: Report) -> Json:
    if _is_network(given):
        if not re.fullmatch(r"\w[\w.-]*", given["value"]):
            raise InvalidValue(where, given["key"], "needs the name of a network")
        return given
    if (name := given["key"].lstrip("-")) not in OPTIONS:
        raise InvalidValue(where, name.partition("=")[0], "agents reject this Docker option")
    form, pattern = OPTIONS[name]
    if not re.fullmatch(pattern, given["value"], re.DOTALL):
        raise InvalidValue(where, name, f"needs {form}")
    if name in PRIVILEGED_OPTIONS:
        report.warn(where, f"{name} needs agents with --docker-privileged")
    return given


def image(where: str, value: object, report: Report) -> str:
    """Read the name of an image."""
    if re.search(r"[^\w./:@\[\]-]", name := text_with_hosts(where, value, report)):
        report.warn(where, "cannot be pulled under this name; fill in any placeholders")
    return name


def _mount_path(where: str, value: object, report: Report) -> str:
    if ":" in (path := text(where, value, report)):
        raise InvalidValue(where, path, "must not contain ':'")
    return path


_PARAMETER: Final[Table] = {"key": (text, REQUIRED), "value": (text_with_hosts, "")}
DOCKER: Final[Table] = {
    "image": (image, REQUIRED),
    "forcePullImage": (boolean, False),
    "privileged": (warned(boolean, "needs agents with --docker-privileged", False), False),
    "parameters": (list_of(record(_PARAMETER, _parameter)), []),
}
_VOLUME: Final[Table] = {
    "containerPath": (_mount_path, REQUIRED),
    "hostPath": (_mount_path, REQUIRED),
    "mode": (choice("RW", "RO"), "RW"),
    "persistent": refused("is not converted; set volume, with an id, path and size, in a job file"),
    "external": refused("is not supported; mount the volume on the agents and use hostPath"),
    "secret": refused(NO_SECRETS),
}
HOST_VOLUME: Final = record(_VOLUME)
VOLUMES: Final = list_of(HOST_VOLUME)
_NETWORK: Final[Table] = {
    "mode": (choice("host", "container/bridge", "container"), "container"),
    "name": text,
    "labels": map_of(text),
}


def _network(where: str, given: Json, report: Report) -> Json:
    if given["mode"] == "container":
        raise InvalidValue(f"{where}.mode", "container", NO_NETWORKS)
    for key in ("name", "labels"):
        if key in given:
            report.warn(f"{where}.{key}", "ignored for host and bridge networks")
    return {"mode": given["mode"]}


NETWORKS: Final = list_of(record(_NETWORK, _network), 1)
DOCKER_NETWORK: Final = choice("HOST", "BRIDGE", refused={"USER": NO_NETWORKS})


def container_fields(docker: Json, where: str, volumes: list[Json], report: Report) -> Json:
    """Return the job's `image`, `docker` and `mounts`.

    `where` names the volumes field in errors.
    """
    if "image" not in docker:
        if volumes:
            report.refuse(where, volumes, "need an image; other tasks use host paths directly")
        return {}
    options = {
        "force_pull": docker.get("forcePullImage"),
        "privileged": docker.get("privileged"),
        "parameters": [
            f"{p['key'].lstrip('-')}={p['value']}"
            for p in docker.get("parameters", ())
            if not _is_network(p)
        ],
    }
    return {
        "image": docker["image"],
        "docker": {key: value for key, value in options.items() if value},
        "mounts": [
            f"{each['hostPath']}:{each['containerPath']}{':ro' if each['mode'] == 'RO' else ''}"
            for each in volumes
        ],
    }
