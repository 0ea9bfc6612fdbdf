"""Check a configuration: each property takes effect, is reported as ignored, or is refused."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from frameworks.rdd import properties
from mesos_py.base.spelling import closest
from mesos_py.errors import InvalidValue
from mesos_py.telemetry import logs

log = logs.get("rdd.conf")

_OFF: Final = ("false",)
_UNSET: Final = ("",)

# Name pattern -> the values that match this engine's behavior.  All others are refused.
_PROTECTIONS: Final = {
    r"authenticate(\.enableSaslEncryption)?": _OFF,
    r"ssl\.(\w+\.)?(enabled|needClientAuth)": _OFF,
    r"(network\.crypto|io\.encryption)\.enabled": _OFF,
    r"network\.sasl\.serverAlwaysEncrypt": _OFF,
    r"(ui\.)?acls\.enable": _OFF,
    r"ui\.filters|redaction\.string\.regex": _UNSET,
    r"(kerberos|yarn)\.(principal|keytab)": _UNSET,
    r"hadoop\.hadoop\.security\.authentication": ("simple",),
    r"hadoop\..*(encrypt|\.protection).*": ("", "false"),
    r"hadoop\.fs\.permissions\.umask-mode": ("022",),
}
_RESULTS: Final = {
    r"(sql\.)?files\.ignore(Corrupt|Missing)Files": _OFF,
    r"hadoop\.validateOutputSpecs": ("true",),
    r"hadoop\.textinputformat\.record\.delimiter": (),
    r"hadoop\.mapred.*\.input\.dir\.(recursive|nonrecursive\.ignore\.subdirs)": _OFF,
    r"hadoop\.mapred.*\.(pathFilter\.class|linerecordreader\.(line\.)?maxlength)": _UNSET,
    r"hadoop\.(mapred\.output|mapreduce\.output\.fileoutputformat)\.compress": _OFF,
    r"hadoop\.mapreduce\.fileoutputcommitter\.marksuccessfuljobs": ("true",),
    r"hadoop\.io\.compression\.codecs": _UNSET,
    r"hadoop\.fs\.(defaultFS|default\.name)": ("file:///", "file:/"),
    r"hadoop\.fs\.s3a\.(.*\.)?endpoint": _UNSET,
}
_REFUSED: Final = (
    (_PROTECTIONS, "requests a protection that is not implemented"),
    (_RESULTS, "affects results and is not implemented"),
    (
        {r"submit\.deployMode": ("client",), "remote": _UNSET},
        "is not supported: the driver always runs where it is started",
    ),
)
_SECRET: Final = re.compile(r"secret|password|token|key$|remote", re.IGNORECASE)
_SENT_TO_MASTER: Final = re.compile(r"spark\.(app|driver|executorEnv|mesos|mesos_py|pyspark)\..*")
_CLUSTER_ONLY: Final = re.compile(
    r"spark\.(mesos\..*|mesos_py\.executor\..*|dynamicAllocation\..*|cores\.max|pyspark\.python"
    r"|executor\.(cores|instances|memoryOverhead)|driver\.(host|port|bindAddress)"
    r"|task\.maxFailures)"
)


def check(conf: Mapping[str, str]) -> None:
    """Raise InvalidValue for an invalid value or a refused property."""
    for each in properties.ALL:
        each.of(conf)
    for name, value in conf.items():
        if _SENT_TO_MASTER.fullmatch(name) and re.search("[\ud800-\udfff]", name + value):
            raise InvalidValue("property", name, "is not valid UTF-8")
    for name, value in properties.executor_environment(conf).items():
        if "=" in name or "\0" in name + value:
            raise InvalidValue("spark.executorEnv", name, "is not a valid environment variable")
    for name, value in conf.items():
        if (rule := _rule(name)) is not None and value.strip().lower() not in rule[0]:
            raise InvalidValue(name, "(hidden)" if _SECRET.search(name) else value, rule[1])


def check_and_report(conf: Mapping[str, str], *, local: bool = False) -> None:
    """Check `conf`, then log the names that have no effect.  Values may be secrets."""
    check(conf)
    known = [each.name for each in properties.ALL]
    for name in sorted(conf):
        if properties.is_used(name):
            if local and _CLUSTER_ONLY.fullmatch(name):
                log.warning("property has no effect with a local master", property=name)
            elif not local and name == properties.LOCAL_DIR.name:
                log.warning("property has no effect on a cluster", property=name)
        elif _rule(name) is None:
            meant = closest(name, known, cutoff=0.9)
            hint = {"did_you_mean": meant} if meant else {}
            log.warning("property has no effect on this engine", property=name, **hint)


def report_late(wanted: Mapping[str, str], running: Mapping[str, str]) -> None:
    """Check and log the properties that come too late for a running context."""
    check(wanted)
    for name in sorted(wanted):
        if wanted[name] != running.get(name):
            log.warning("property has no effect on the running context", property=name)


def _rule(name: str) -> tuple[tuple[str, ...], str] | None:
    for table, reason in _REFUSED:
        for pattern, harmless in table.items():
            if re.fullmatch(rf"spark\.(?:{pattern})", name):
                return harmless, reason
    return None
