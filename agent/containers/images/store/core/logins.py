"""Selection of a registry's credentials from a Docker config.json."""

from __future__ import annotations

import base64
import hmac
import json
from dataclasses import dataclass
from typing import Any, Final

from agent.containers.images.store.core.references import Reference, canonical_registry
from mesos_py.config import textfiles
from mesos_py.errors import InvalidValue

_FIELD: Final = "registry credentials"
_LOGIN_KEYS: Final = ("auth", "username", "password", "identitytoken", "registrytoken")


@dataclass(frozen=True, repr=False)
class Login:
    """Credentials for one registry. `pair` is USER:PASSWORD."""

    registry: str
    pair: bytes
    identity_token: str = ""

    def authfile(self) -> bytes:
        """Return the content of a skopeo auth file that holds only these credentials."""
        entry = {"auth": base64.b64encode(self.pair).decode(), "identitytoken": self.identity_token}
        return json.dumps({"auths": {self.registry: entry}}).encode()

    def fingerprint(self, salt: str) -> str:
        """Return a salted hash that identifies the credentials without revealing them."""
        parts = [self.registry, self.pair.hex(), self.identity_token]
        return hmac.new(salt.encode(), json.dumps(parts).encode(), "sha256").hexdigest()

    def redact(self, text: str) -> str:
        """Mask the secrets, which a registry may echo in an error."""
        password = self.pair.partition(b":")[2].decode(errors="replace")
        for secret in (base64.b64encode(self.pair).decode(), self.identity_token, password):
            if secret:
                text = text.replace(secret, "***")
        return text


def decode_config(data: bytes, source: str) -> Any:
    """Parse a config.json. Raises InvalidValue, which names `source` and shows no content."""
    text = textfiles.decode_text(_FIELD, data, source=source)
    return textfiles.parse_json(_FIELD, text, source=source)


def select_login(config: object, reference: Reference, source: str) -> Login | None:
    """Return the credentials that best match an image's name, or None. Raises InvalidValue."""
    try:
        return _select(config, reference)
    except ValueError as error:
        raise InvalidValue(_FIELD, source, str(error)) from None


def _select(config: object, reference: Reference) -> Login | None:
    if not isinstance(config, dict) or any(key in config for key in _LOGIN_KEYS):
        raise ValueError('must have the form {"auths": {"REGISTRY": {"auth": "..."}}}')
    # The older .dockercfg has the registries at the top level.
    entry = _best_match(config.get("auths", config), "auths", reference)
    if entry is not None and not isinstance(entry, dict):
        raise ValueError(f"the entry for {reference.registry} must be an object")
    if entry and any(entry.get(key) for key in _LOGIN_KEYS):
        return _login(entry, reference.registry)
    helper = _best_match(config.get("credHelpers"), "credHelpers", reference)
    if helper or (entry is not None and config.get("credsStore")):
        raise ValueError(
            f"credential helpers are not supported; put the login for {reference.registry} in auths"
        )
    if entry:
        raise ValueError(f"the entry for {reference.registry} needs auth, or username and password")
    return None


def _best_match(entries: object, field: str, reference: Reference) -> object:
    if entries is None:
        return None
    if not isinstance(entries, dict):
        raise ValueError(f"{field} must be an object")
    matches = [key for key in entries if f"{reference.repository}/".startswith(f"{_scope(key)}/")]
    if not matches:
        return None
    return entries[max(matches, key=lambda key: (len(_scope(key)), "://" not in key))]


def _scope(key: str) -> str:
    _, scheme, rest = key.strip().rpartition("://")
    host, _, path = rest.partition("/")
    # Ignore the path if the key is a URL, such as https://index.docker.io/v1/. That path is an API
    # version, not a repository.
    return f"{canonical_registry(host)}/{'' if scheme else path}".rstrip("/")


def _login(entry: dict[str, Any], registry: str) -> Login:
    values = [entry.get(key) or "" for key in _LOGIN_KEYS]
    for key, value in zip(_LOGIN_KEYS, values, strict=True):
        if not isinstance(value, str):
            raise ValueError(f"{key} for {registry} must be a string")
    auth, user, password, token, _ = values
    if not auth:
        if not token and not (user and password):
            raise ValueError(f"the entry for {registry} needs auth, or username and password")
        return Login(registry, f"{user}:{password}".encode(errors="replace"), token)
    try:
        # Tolerate the output of `echo USER:PASSWORD | base64`, which is line-wrapped and encodes a
        # final newline.
        pair = base64.b64decode("".join(auth.split()), validate=True).rstrip(b"\r\n")
    except ValueError:
        pair = b""
    if b":" not in pair:
        raise ValueError(f"auth for {registry} must be USER:PASSWORD in base64")
    return Login(registry, pair, token)
