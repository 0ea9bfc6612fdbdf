"""Hide credentials that were passed as plain text, in texts that people will keep and share."""

from __future__ import annotations

import re
from typing import Final

HIDDEN: Final = "***"
_PREFIX: Final = r"[\w.-]{0,80}"
# Programs have settings such as --pad-token and --sort-key, so in lower case, a token or key counts
# only if its name says more.
_NAMES: Final = (
    rf"{_PREFIX}(?i:secret|password|passwd)",
    rf"(?:{_PREFIX}[_.-])?(?i:(?:api|access|auth|secret|hf|hub|wandb|github)[_-]?(?:token|key))",
    rf"(?:{_PREFIX}_)?(?:TOKEN|KEY)",
    r"-{0,2}token",
)
_NAME: Final = rf"(?<![\w.-])(?:{'|'.join(_NAMES)})"
_IS_CREDENTIAL: Final = re.compile(_NAME)
# As in `HF_TOKEN=abc`, `--api-key abc` and `Authorization: Bearer abc`.
_ARGUMENT: Final = re.compile(
    rf"""({_NAME}=|(?=-){_NAME} +(?!-)|\bBearer )(?:'[^']*'|"[^"]*"|[^\s'"]+)"""
)
_URL_LOGIN: Final = re.compile(r"(?<=://)[^/@\s]+(?=@)")


def masked(text: str) -> str:
    """Hide the logins in URLs, and the values of variables and options that name a credential."""
    return _ARGUMENT.sub(rf"\1{HIDDEN}", _URL_LOGIN.sub(HIDDEN, text))


def masked_variable(name: str, value: str) -> str:
    """Return the value of a variable as `masked` would show it."""
    return HIDDEN if _IS_CREDENTIAL.fullmatch(name) else masked(value)
