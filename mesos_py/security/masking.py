"""Hide credentials that were passed as plain text, in texts that people will keep and share."""

from __future__ import annotations

import re
from typing import Final

HIDDEN: Final = "***"
_NAME: Final = r"(?<![\w.-])(?:[\w.-]{0,80}[_.-])?(?:api)?(?:token|key|secret|password|passwd)"
_IS_CREDENTIAL: Final = re.compile(_NAME, re.IGNORECASE)
# As in `HF_TOKEN=abc`, `--api-key abc` and `?token=abc`.
_ARGUMENT: Final = re.compile(
    rf"""({_NAME}=|(?=-){_NAME} +(?!-))(?:'[^']*'|"[^"]*"|[^\s'"]+)""", re.IGNORECASE
)
_URL_LOGIN: Final = re.compile(r"(?<=://)[^/@\s]+(?=@)")


def masked(text: str) -> str:
    """Hide the logins in URLs, and the values whose names end in "token", "key" and the like."""
    return _ARGUMENT.sub(rf"\1{HIDDEN}", _URL_LOGIN.sub(HIDDEN, text))


def masked_variable(name: str, value: str) -> str:
    """Return the value of a variable as `masked` would show it."""
    return HIDDEN if _IS_CREDENTIAL.fullmatch(name) else masked(value)
