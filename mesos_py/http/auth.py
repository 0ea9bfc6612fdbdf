"""HTTP Basic authentication against a credentials file."""

from __future__ import annotations

import base64
import binascii
import hmac
from collections.abc import Mapping
from pathlib import Path

from mesos_py.config import textfiles
from mesos_py.errors import InvalidValue
from mesos_py.http.error_responses import HttpRefusal


class Credentials:
    """The accepted principals and their secrets."""

    def __init__(self, secrets: Mapping[str, str]) -> None:
        self._secrets = {name: secret.encode() for name, secret in secrets.items()}

    def principal(self, header: str | None) -> str | None:
        """Return the principal that an Authorization header authenticates, or None."""
        scheme, _, encoded = (header or "").strip().partition(" ")
        if scheme.lower() != "basic":
            return None
        try:
            given = base64.b64decode(encoded.strip(), validate=True).decode()
        except binascii.Error, ValueError:
            return None
        # As in Mesos, neither part may contain a colon.
        if given.count(":") != 1:
            return None
        name, secret = given.split(":")
        known = self._secrets.get(name)
        # Compare even for unknown principals, so that timing does not reveal which exist.
        same = hmac.compare_digest(secret.encode(), known if known is not None else b"")
        return name if same and known is not None else None

    def require(self, header: str | None, realm: str) -> str:
        """Return the authenticated principal, or raise HttpRefusal with status 401."""
        found = self.principal(header)
        if found is None:
            reason = "is missing" if header is None else "has invalid credentials"
            challenge = {"WWW-Authenticate": f'Basic realm="{realm}"'}
            raise HttpRefusal(401, f"Authorization: {reason}", challenge)
        return found


def parse_credentials(text: str, field: str) -> Credentials:
    """Parse `{"credentials":[{"principal":"p","secret":"s"}]}`.

    Raises InvalidValue, which never includes a secret.
    """
    return Credentials(parse_secrets(text, field))


def parse_secrets(text: str, field: str) -> dict[str, str]:
    """Parse like `parse_credentials`, and return the secrets by principal."""
    content = textfiles.parse_json(field, text, source="")
    rows = content.get("credentials") if isinstance(content, dict) else None
    if not isinstance(rows, list):
        raise InvalidValue(field, "", 'must be {"credentials": [...]}')
    secrets: dict[str, str] = {}
    for index, row in enumerate(rows):
        where = f"{field}.credentials[{index}]"
        name = row.get("principal") if isinstance(row, dict) else None
        secret = row.get("secret") if isinstance(row, dict) else None
        if not isinstance(name, str) or not name or not isinstance(secret, str):
            raise InvalidValue(where, "", "must have a principal and a secret, both strings")
        if ":" in name or ":" in secret:
            raise InvalidValue(where, name, "neither principal nor secret may have a colon")
        if any("\ud800" <= char <= "\udfff" for char in name + secret):
            raise InvalidValue(where, "", "is not valid Unicode")
        if name in secrets:
            raise InvalidValue(where, name, "appears twice")
        secrets[name] = secret
    return secrets


def read_credentials(path: Path, field: str) -> Credentials:
    """Read and parse a credentials file. Raises InvalidValue."""
    return parse_credentials(textfiles.read_text(field, path), field)


__all__ = ["Credentials", "parse_credentials", "parse_secrets", "read_credentials"]
