"""Tracking of site versions and rolling deployments."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

Outcome = Literal["none", "rolling", "done", "failed"]


@dataclass(slots=True)
class Rollout:
    """The deployment state, as stored in farm.json.

    Attributes:
        site, version: The site for newly launched instances.
        good_site, good_version: The last successful deployment, used as the fallback.
        last_version: The highest version assigned so far.
        outcome, why: The result and failure reason of the latest deployment.
    """

    site: str = ""
    version: int = 1
    good_site: str = ""
    good_version: int = 1
    last_version: int = 1
    outcome: Outcome = "none"
    why: str = ""

    @property
    def active(self) -> bool:
        return self.outcome == "rolling"

    @classmethod
    def first(cls, site: str) -> Rollout:
        """Create the state of a new farm, whose first site is also its fallback."""
        return cls(site=site, good_site=site)

    def begin(self, site: str) -> None:
        """Start deploying `site`, superseding any deployment in progress."""
        self.last_version += 1
        self.site, self.version = site, self.last_version
        self.outcome, self.why = "rolling", ""

    def done(self) -> None:
        self.good_site, self.good_version = self.site, self.version
        self.outcome = "done"

    def failed(self, why: str) -> None:
        """Fail the deployment. New instances get the last good site; running ones are kept."""
        self.site, self.version = self.good_site, self.good_version
        self.outcome, self.why = "failed", why
