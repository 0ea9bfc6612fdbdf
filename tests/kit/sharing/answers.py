"""A parser for the causes of a wait in the findings of `explain`."""

import re

# A finding counts as the first cause whose pattern it matches.
_PATTERNS = {
    "held": r"held for|\(held\)|revoked for another",
    "full": (
        r"\(nothing-free\)|\(too-small\)|free on one agent|not free together"
        r"|slots of the agent are in use|there is room for \d+ now|waits for tasks to end"
        r"|tasks in its way|reclaimable tasks"
    ),
    "limit": r"\(limit\)|\blimit of|is limited to|its limit|at (a|the) limit|limit is reached",
    "guarantee": r"\(quota\)|headroom|guaranteed to|guarantees of",
    "plan": r"\(plan\)|share pools|other owners|does not borrow|lenders|reached its target",
    "reserved": r"\(reserved\)|dedicated to|reserved for",
    "declined": r"\(filtered\)",
    "gpu-only": r"\(gpu-only\)",
    "no-agent": (
        r"none of the .* match|no agent (has|matches|is connected)|largest agent has"
        r"|no single agent|fit only|\(inactive\)|\(no-agent\)"
    ),
}
_STATISTICS = re.compile(
    r"holds a share of|^it is asked|being revoked|^rejected claims by|on offer to the framework"
)


def causes(cluster, work):
    """Return the findings about a job's framework by their cause, in the order of `explain`."""
    found = {}
    for finding in cluster.explain(work.framework.name):
        # A scheduler that sees no room does not commit, so its last rejection is out of date.
        if finding.startswith("its last transaction") and not cluster.books.fits(work):
            continue
        for part in () if _STATISTICS.search(finding) else finding.split("; closed to it: "):
            cause = next((key for key, each in _PATTERNS.items() if re.search(each, part)), None)
            if cause:
                found.setdefault(cause, []).append(part)
    return found


def beneficiaries(books, reason):
    """Return the frameworks that a revocation's reason names, directly or by their consumer."""
    if names := frameworks_named(books, reason):
        return names
    consumer = re.search(r"reclaimed for (\S+?)(/\.)? ", reason)
    frameworks = books.scenario.frameworks
    return [each.name for each in frameworks if consumer and each.role == consumer[1]]


def frameworks_named(books, text):
    """Return the names of the frameworks whose IDs occur in a text."""
    return [name for name, framework_id in books.framework_ids.items() if framework_id in text]
