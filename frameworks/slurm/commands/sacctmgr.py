"""sacctmgr: list the caller's accounts. This implementation is read-only."""

from frameworks.slurm.commands import accounts
from frameworks.slurm.commands.console import show_table
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.core.options import Options, Parser

PARSER = Parser("s,associations n,noheader p,parsable P,parsable2 h,help")
USAGE = "[OPTIONS] list|show user|account|association|cluster|qos [NAME] [format=FIELDS]"
_FORMATS = {
    "user": "User,DefaultAccount",
    "account": "Account",
    "association": "Cluster,Account,User,Share",
    "cluster": "Cluster",
    "qos": "all",
}
_CONDITIONS = {
    "format": "format",
    "user": "user",
    "account": "account",
    "cluster": "clusters",
    "qos": "qos",
}


def run(options: Options, operands: list[str]) -> int:
    """Run `sacctmgr list ENTITY` or `sacctmgr show ENTITY`."""
    verb, what = (each.lower() for each in [*operands, "", ""][:2])
    entity = next((each for each in _FORMATS if what and f"{each}s".startswith(what)), None)
    if verb not in ("list", "show") or entity is None:
        raise SlurmError(f"{' '.join(operands[:2])!r} is not supported by mesos-py (see --help)")
    for word in operands[2:]:
        key, _, value = word.rpartition("=")
        key = key.lower() if key.lower() == "qos" else key.lower().removesuffix("s")
        if word.lower() == "withassoc":
            options["associations"] = ""
        elif word.lower() != "where":
            if (name := _CONDITIONS.get(entity if key in ("", "name") else key)) is None:
                raise SlurmError(f"condition {word!r} is not supported by mesos-py")
            options[name] = value
    shown = "association" if "associations" in options else entity
    options.setdefault("format", _FORMATS[shown])
    if entity == "qos":
        show_table("sacctmgr", accounts.qos_lines(options))
    else:
        show_table("sacctmgr", accounts.lines(options, only_default=shown in ("user", "cluster")))
    return 0
