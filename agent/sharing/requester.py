"""The identity of the task for which the agent downloads a file or pulls an image."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True)
class Requester:
    """A launch that needs a download or an image.

    Attributes:
        tenant: The user to charge.
        report_wait: Receives what the launch is now waiting for, such as "pulling image 'app:1'".
            Call it on the event loop. The text must reveal nothing about other tenants.
    """

    tenant: str = ""
    report_wait: Callable[[str], None] = lambda _: None


NOBODY: Final = Requester()
