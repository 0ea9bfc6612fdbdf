"""Report a user who has long waited behind a user above their share. No I/O."""

from __future__ import annotations

import shlex

from mesos_py.base.human_units import span
from mesos_py.cli.commands.doctor.verdicts import WARNING, Verdict
from mesos_py.cli.output import Row, printable
from mesos_py.cli.queue_text import resources


def long_wait(blocked: Row, now_s: float) -> Verdict:
    """Describe one of the queue's `blocked` rows, and the limit that would prevent such a wait."""
    user, holder = blocked["user"] or "another user", blocked["holder"] or "another user"
    held, share = (resources({blocked["resource"]: blocked[key]}) for key in ("held", "share"))
    message = (
        f"{user} holds nothing and has waited for {span(now_s - blocked['since_time'])} "
        f"behind {holder}, who holds {held} with a fair share of {share}"
    )
    if blocked["role"] is None:
        fix = "Ask an operator to run `sudo mesos-py doctor`, which prints the command for a limit."
    else:
        limits = sorted(blocked["user_limit"].items())
        amounts = ";".join(f"{name}:{amount:.15g}" for name, amount in limits)
        command = shlex.join(["mesos-py", "roles", "set", blocked["role"], "--user-limit", amounts])
        fix = (
            f"Ask {holder} to end some work. To limit each user from now on, run `sudo {command}`. "
            "The limit stops no running task."
        )
    return Verdict(WARNING, printable(message), printable(fix))
