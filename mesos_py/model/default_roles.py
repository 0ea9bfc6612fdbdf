"""The roles of work whose owner has not chosen a role."""

from __future__ import annotations

from typing import Final

# Jobs that create volumes use this role instead of "*", because disk cannot be reserved for "*".
VOLUME_ROLE: Final = "volumes"
# Maps each default role to the other. A user's priorities apply across the two roles.
OTHER_DEFAULT_ROLE: Final = {"*": VOLUME_ROLE, VOLUME_ROLE: "*"}
