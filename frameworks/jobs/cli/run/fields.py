"""Turn the options of `mesos-py run` into a request for a submission.

The job scheduler validates the job's fields. This module checks only what the scheduler cannot
see: local files and variables, and options that need each other. Its functions raise InvalidValue.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import PurePosixPath
from typing import Any, Final

from frameworks.jobs.cli.run import secrets, sizes, terminals
from frameworks.jobs.protocol import Json
from mesos_py.base import umask
from mesos_py.base.ids import check_role
from mesos_py.base.users import default_user
from mesos_py.cli.default_names import MAX_NAME, default_name
from mesos_py.cli.env_option import require_text, variables_of
from mesos_py.cli.notify_options import notify_field
from mesos_py.cli.topology_option import same_of
from mesos_py.cli.uri_option import uri_of
from mesos_py.cli.workdir_option import as_path
from mesos_py.config.types import duration_text
from mesos_py.errors import InvalidValue
from mesos_py.model.entry_scripts import CHDIR
from mesos_py.security.defaults import Defaults

type Options = Mapping[str, Any]

# The options whose value is that of a job field. Each has its parameter, its flag and the field.
_PLAIN: Final = (
    ("instances", "--instances", "instances"),
    ("grid", "--grid", "grid"),
    ("parallel", "--parallel", "parallel"),
    ("user", "--user", "user"),
    ("ports", "--ports", "ports"),
    ("priority", "--priority", "priority"),
    ("preemptible", "--preemptible", "preemptible"),
    ("retry", "--retry", "retries"),
    ("max_failures", "--max-failures", "max_failures"),
    ("time_limit_notice", "--time-limit-notice", "timeout_notice"),
    ("kill_signal", "--kill-signal", "kill_signal"),
    ("kill_mode", "--kill-mode", "kill_mode"),
    ("preemption_signal", "--preemption-signal", "preemption_signal"),
    ("image", "--image", "image"),
    ("containerizer", "--containerizer", "containerizer"),
    ("network", "--network", "network"),
    ("volumes", "--volume", "mounts"),
    ("outputs", "--output", "outputs"),
    ("venv", "--project", "venv"),
)
_DURATIONS: Final = (
    ("time_limit_s", "--time-limit", "timeout"),
    ("retry_delay_s", "--retry-delay", "retry_delay"),
    ("kill_grace_s", "--kill-grace", "kill_grace"),
)
# For these, False is not the same as leaving the option out.
_SWITCHES: Final = ("pausable", "rerun", "pipe")
_FLAGS: Final = {field: flag for _, flag, field in (*_PLAIN, *_DURATIONS)} | {
    **{field: f"--{field}" for field in ("name", "cpus", "mem", "disk", "gpus", "env", "notify")},
    "command": "COMMAND",
    "resources": "--resource",
    "rlimits": "--rlimit",
    "uris": "--uri",
    "require": "--host",
    "secret_env": "--secret-env",
    "secret_files": "--secret-file",
    "registry_config": "--registry-config",
    "cancel_after": "--timeout",
    "outputs_from": "--from",
    "attach.lease": "--failover-timeout",
    "notify.on": "--notify-on",
    "notify.via": "--notify-via",
    "health": "--health-cmd",
    **{f"health.{key}": f"--health-{key}" for key in ("delay", "interval", "timeout", "grace")},
    "health.failures": "--health-failures",
    **{f"gang.{key}": f"--{key.replace('_', '-')}" for key in ("per_agent", "same", "prefer_same")},
}
_FILE_OPTIONS: Final = ("uploads", "project", "outputs", "outputs_from")
_TOGETHER: Final = ("together", "torch", "per_agent", "until_leader_exits")
_HEALTH_DEFAULTS_S: Final = {"delay": 15.0, "interval": 10.0, "timeout": 20.0, "grace": 10.0}
_SANDBOX_IN_IMAGE: Final = PurePosixPath("/mnt/mesos/sandbox")


def request_of(options: Options) -> Json:
    """Return the body of POST /submissions, without the upload and the queue controls."""
    job: Json = {"name": _name(options), **sizes.fields_of(options)}
    for key, _, field in _PLAIN:
        if (value := options.get(key)) or value == "":
            job[field] = list(value) if isinstance(value, tuple) else value
    job |= {f: duration_text(options[key]) for key, _, f in _DURATIONS if options[key] is not None}
    job |= {key: options[key] for key in _SWITCHES if options[key] is not None}
    if "retry_delay" in job and "retries" not in job:
        raise InvalidValue("--retry-delay", options["retry_delay_s"], "requires --retry")
    if (notice := options["time_limit_notice"]) is not None:
        from mesos_py.model.stopping import parse_notice

        # The scheduler's error would name its field `timeout`, which is not the option --timeout.
        parse_notice("--time-limit-notice", notice, "--time-limit", options["time_limit_s"])
    if "" in options["hosts"]:
        raise InvalidValue("--host", "", "must not be empty")

    env = _variables(options)
    secret_fields, secret_values = secrets.of_options(options, env)
    optional = {
        "command": _command(options),
        "env": env,
        "uris": [_uri(text) for text in options["uris"]],
        "rlimits": _rlimits(options["rlimits"]),
        "require": options["hosts"] and {"hostname": "|".join(map(re.escape, options["hosts"]))},
        "spread": options["spread"] and "hostname",
        "gang": _gang(options),
        "health": _health(options),
        "notify": notify_field(options),
        **_container(options),
        **secret_fields,
    }
    job |= {key: value for key, value in optional.items() if value}
    # Unlike the field `user`, a default leaves an image's own USER in effect.
    user = Defaults.from_environment().user or default_user()
    defaults = {"role": check_role("--role", options["role"]), "user": user}
    return {
        "job": terminals.fields_of(options) | job,
        "secrets": secret_values,
        "defaults": defaults,
    }


def flag_of(field: str) -> str:
    """Return the option that sets a field such as `uris[0].uri`, or else the field itself."""
    return _FLAGS.get(field) or _FLAGS.get(re.split(r"[.\[]", field)[0], field)


def is_together(options: Options) -> bool:
    """Return whether the instances are a gang that fails and restarts as one unit."""
    return any(options[key] for key in _TOGETHER)


def _uses_shell(options: Options) -> bool:
    return len(options["command"]) == 1 if options["shell"] is None else bool(options["shell"])


def _name(options: Options) -> str:
    words, name = options["command"], options["name"]
    if not name and words is terminals.DEFAULT_SHELL:
        return "shell"
    name = name or default_name(words, shell=_uses_shell(options), image=options["image"])
    if not name.strip() or len(name) > MAX_NAME:
        raise InvalidValue("--name", name, f"must have 1 to {MAX_NAME} characters")
    return str(name).strip()


def _command(options: Options) -> str | list[str]:
    words: Sequence[str] = options["command"]
    if words and not words[0]:
        raise InvalidValue("COMMAND", words[0], "must not be empty")
    for word in words:
        require_text("COMMAND", word)
    uses_shell = _uses_shell(options)
    if uses_shell and not words:
        raise InvalidValue("--shell", True, "needs a COMMAND")
    if options["chdir"] is None or options["image"] is not None:
        return " ".join(words) if uses_shell else list(words)
    line = ["/bin/sh", "-c", " ".join(words)] if uses_shell else words
    return ["/bin/sh", "-c", CHDIR, "sh", as_path("--chdir", options["chdir"]), *line]


def _variables(options: Options) -> dict[str, str]:
    env = umask.variables() | terminals.variables_of(options)
    if options["env"]:
        env |= {each.name: each.value for each in variables_of(options["env"])}
    if options["registry_config"] and not (options["containerizer"] or _workdir(options)):
        from mesos_py.model.images import DEFAULT_WORKDIR

        # Registry credentials select runc, which starts in the sandbox if the image has no WORKDIR.
        # Keep Docker's default of "/" instead.
        env.setdefault(DEFAULT_WORKDIR, "/")
    return env


def _uri(text: str) -> Json:
    uri = uri_of(text)
    fields = {"extract": uri.extract, "executable": uri.executable, "cache": uri.cache}
    output = {"output_file": uri.output_file} if uri.output_file else {}
    return {"uri": uri.value, **fields, **output}


def _rlimits(texts: Sequence[str]) -> dict[str, str]:
    for text in texts:
        if "=" not in text:
            raise InvalidValue("--rlimit", text, "must be NAME=SOFT[:HARD]")
    return dict(text.split("=", 1) for text in texts)


def _container(options: Options) -> Json:
    if options["image"] is None:
        for key in ("network", "pull", "containerizer", "registry_config"):
            if options[key]:
                flag = f"--{key.replace('_', '-')}"
                raise InvalidValue(flag, options[key], "requires --image")
        return {"network": options["own_network"] and "bridge"}
    if options["own_network"]:
        reason = "cannot be used with --image; use --network bridge"
        raise InvalidValue("--own-network", True, reason)
    docker: Json = {"force_pull": True} if options["pull"] else {}
    if directory := _workdir(options):
        # Unlike a `cd` wrapper, this parameter needs no shell in the image. It also works on runc.
        docker["parameters"] = [f"workdir={directory}"]
    return {"docker": docker}


def _workdir(options: Options) -> str:
    """Return the directory in the image: --chdir, or else the sandbox if files go in or out."""
    directory = options["chdir"]
    if directory is None and not any(options[key] for key in _FILE_OPTIONS):
        return ""
    return str(_SANDBOX_IN_IMAGE / as_path("--chdir", "." if directory is None else directory))


def _gang(options: Options) -> Json | bool:
    together = is_together(options)
    attribute, is_preferred = same_of(options, is_gang=together or options["gang"])
    if not (together or options["gang"]):
        return False
    if options["torch"]:
        reason = "--torch requires the host network, because PyTorch listens on random ports"
        if options["own_network"]:
            raise InvalidValue("--own-network", True, reason)
        if options["network"] not in (None, "host"):
            raise InvalidValue("--network", options["network"], reason)
    table = {key: options[key] for key in _TOGETHER[1:]}
    table |= {"prefer_same" if is_preferred else "same": attribute, "independent": not together}
    return {key: value for key, value in table.items() if value} or True


def _health(options: Options) -> Json:
    given = {key: options[f"health_{key}"] for key in (*_HEALTH_DEFAULTS_S, "failures")}
    given = {key: value for key, value in given.items() if value is not None}
    if options["health_cmd"] is None:
        for key, value in given.items():
            raise InvalidValue(f"--health-{key}", value, "requires --health-cmd")
        return {}
    times = {key: duration_text(given.get(key, s)) for key, s in _HEALTH_DEFAULTS_S.items()}
    return {"command": options["health_cmd"], **given, **times}
