"""Present the caller's roles as Slurm accounts, for sacctmgr and sshare."""

from __future__ import annotations

from frameworks.jobs.client import Role
from frameworks.slurm.commands import cluster
from frameworks.slurm.core import tables
from frameworks.slurm.core.environment import CLUSTER
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.core.options import Options, items
from frameworks.slurm.core.queue import QOS
from frameworks.slurm.core.tables import Column


def _columns(roles: list[Role]) -> list[Column]:
    user, total = cluster.login(), sum(role.weight for role in roles)
    return [
        Column("Account", 10, lambda role: role.name),
        Column("User", 10, lambda _: user),
        Column("Cluster", 10, lambda _: CLUSTER),
        Column("DefaultAccount", 14, lambda _: roles[0].name),
        Column("Partition", 10, lambda _: ""),
        Column("QOS", 20, lambda _: QOS),
        Column("DefaultQOS", 10, lambda _: QOS),
        Column("Share", 9, lambda role: f"{role.weight:g}"),
        Column("RawShares", 10, lambda role: f"{role.weight:g}"),
        Column("NormShares", 11, lambda role: f"{role.weight / total:.6f}"),
        Column("EffectvUsage", 13, lambda role: f"{role.share * role.weight:.6f}"),
    ]


def lines(options: Options, *, only_default: bool = False) -> tables.Table:
    """Return a table of the caller's roles, with the fields in the `format` option."""
    cluster.check_clusters(options)
    roles, own = cluster.query(lambda c: (c.roles(), cluster.users(c, cluster.login())))
    if others := set(items(options.get("user", ""))) - set(own):
        raise SlurmError(f"the accounts of another user ({min(others)}) cannot be listed")
    columns = tables.columns(options["format"], _columns(roles))
    if QOS not in items(options.get("qos", QOS)):
        roles = []
    if "account" in options:
        roles = [role for role in roles if role.name in items(options["account"])]
    return tables.report(columns, roles[:1] if only_default else roles, options)


def qos_lines(options: Options) -> tables.Table:
    """Return a table of the only quality of service, which sets no limits."""
    if conditions := options.keys() & {"user", "account", "clusters", "associations"}:
        raise SlurmError(f"condition {min(conditions)!r} does not apply to a QOS")
    known = [Column("Name", 10, str), Column("Priority", 10, lambda _: 0)]
    limits = "GrpTRES", "MaxTRES", "MaxWall", "MaxTRESPU", "MaxJobsPU", "MaxSubmitPU"
    known += [Column(name, 11, lambda _: "") for name in limits]
    rows = [QOS] if QOS in items(options.get("qos", QOS)) else []
    return tables.report(tables.columns(options["format"], known), rows, options)
