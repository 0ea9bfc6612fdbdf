"""Check the image names of a newly submitted job."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from mesos_py.errors import InvalidValue

# A job may run on dockerd, which accepts more names than the agent's image store does, such as
# IPv6 registries. Refuse only the names that neither accepts.
_REGISTRY: Final = r"(?:[a-zA-Z0-9][a-zA-Z0-9.-]*|\[[0-9a-fA-F:]+\])(?::[0-9]+)?"
_PART: Final = r"[a-z0-9]+(?:(?:\.|__?|-+)[a-z0-9]+)*"
_TAG: Final = r"\w[\w.-]{0,127}"
_DIGEST: Final = r"sha256:[0-9a-f]{64}|sha384:[0-9a-f]{96}|sha512:[0-9a-f]{128}"
_NAME: Final = re.compile(
    rf"(?:{_REGISTRY}/)?{_PART}(?:/{_PART})*(?::{_TAG})?(?:@(?:{_DIGEST}))?", re.ASCII
)


def check(job: Mapping[str, Any]) -> None:
    """Raise InvalidValue if no agent could pull an image of an otherwise valid job."""
    tables = {"": job}
    for key in ("setup", "sidecars"):
        tables |= {f"{key}[{n}].": each for n, each in enumerate(job.get(key, ()))}
    for prefix, table in tables.items():
        if (name := table.get("image")) and not _NAME.fullmatch(name):
            reason = "must be [REGISTRY/]PATH[:TAG][@DIGEST], with PATH in lower case"
            if "$" in name or "{{" in name:
                reason = (
                    "cannot contain variables; substitute them first, for example with envsubst"
                )
            raise InvalidValue(f"{prefix}image", name, reason)
