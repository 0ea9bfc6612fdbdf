"""The plan file of a scenario."""

from tests.kit.sharing import sizes
from tests.kit.sharing.sizes import NOTHING, UNLIMITED


def plan_file(plan, policies):
    """Return the TOML text of a plan whose consumers have these policies."""
    lines = [
        "schema = 1",
        "[plan]",
        'name = "scenario"',
        'timezone = "UTC"',
        "overcommit = true",
        f'units = "{"slots" if plan.slot else "resources"}"',
        f'reclaim_delay = "{plan.delay_s}s"',
        f'reclaim_on = "{plan.reclaim_on}"',
    ]
    if not plan.paced:
        lines += ["deadband = 0", "max_reclaim_per_round = 1"]
    slot = [f'slot = "{plan.slot}"'] if plan.slot else []
    if plan.second_group:
        hosts = ", ".join(f'"{host}"' for host in plan.second_group)
        lines += ["[[group]]", 'name = "second"', f"hosts = [{hosts}]", *slot]
    lines += ["[[group]]", 'name = "main"', "default = true", *slot]

    def amount(value):
        return value[0] if plan.slot else f'"{sizes.text(value)}"'

    for policy in policies:
        lines += [
            "[[consumer]]",
            f'path = "{policy.role}"',
            f"share_ratio = {policy.weight}",
            f'reclaim_grace = "{plan.grace_s}s"',
        ]
        below = (each for each in policies if each.role.startswith(policy.role + "/"))
        owned = sizes.total(each.guarantee for each in (policy, *below))
        if owned != NOTHING:
            lines.append(f"owned = {amount(owned)}")
        if policy.limit != UNLIMITED:
            lines.append(f"limit = {amount(policy.limit)}")
        lines += [f"{key} = true" for key in ("lend", "borrow") if getattr(policy, key)]
    return "\n".join(lines) + "\n"
