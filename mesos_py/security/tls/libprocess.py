"""Read the LIBPROCESS_SSL_* variables with which Mesos programs configure TLS."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from mesos_py.errors import InvalidValue

_PREFIXES: Final = ("LIBPROCESS_SSL_", "SSL_")
_FILES: Final = {"CA_FILE": "tls-ca-file", "CERT_FILE": "tls-cert-file", "KEY_FILE": "tls-key-file"}
# Switches and the flag value that each selects.
_SWITCHES: Final = {
    "REQUIRE_CLIENT_CERT": ("tls-require-client-cert", "always"),
    "REQUIRE_CERT": ("tls-require-client-cert", "always"),
    "SUPPORT_DOWNGRADE": ("tls-allow-plaintext", "always"),
}
# Checks that always happen, and protocols that are always available.
_ALWAYS_ON: Final = frozenset(
    {"VERIFY_CERT", "VERIFY_SERVER_CERT", "VERIFY_IPADD", "ENABLE_TLS_V1_2", "ENABLE_TLS_V1_3"}
)


def is_tls_variable(name: str) -> bool:
    """Return whether `tls_flags` handles an environment variable."""
    return name.upper().startswith(_PREFIXES[0]) or name.upper() == "SSL_ENABLED"


def tls_flags(environ: Mapping[str, str], warn: Callable[[str], None]) -> dict[str, str] | None:
    """Return the equivalent flag values, or None if the variables do not enable TLS.

    Raises InvalidValue for a setting that cannot be honored without losing protection.
    """
    given = _variables(environ)
    enabled = given.pop("ENABLED", None)
    if enabled is None or not _is_on(*enabled):
        for name, (variable, value) in given.items():
            if name.startswith(("REQUIRE_", "VERIFY_")) and "CERT" in name:
                if _is_on(variable, value):
                    raise InvalidValue(variable, value, "requires LIBPROCESS_SSL_ENABLED=true")
            else:
                warn(f"{variable} is ignored: LIBPROCESS_SSL_ENABLED is not true")
        return None
    flags = {"tls-require-client-cert": "never"}
    for name, (variable, value) in given.items():
        if name in _FILES:
            flags[_FILES[name]] = value
        elif name in _SWITCHES:
            if _is_on(variable, value):
                flags.update([_SWITCHES[name]])
        elif name == "CA_DIR":
            raise InvalidValue(variable, value, "is not supported; use LIBPROCESS_SSL_CA_FILE")
        elif name not in _ALWAYS_ON or not _is_on(variable, value):
            warn(
                f"{variable} is ignored: TLS 1.2 and 1.3 are used, and servers are always verified"
            )
    return flags


def _variables(environ: Mapping[str, str]) -> dict[str, tuple[str, str]]:
    """Return (variable, value) by the name without its prefix."""
    # OpenSSL has SSL_* variables too, so the old prefix counts only together with SSL_ENABLED.
    has_old = any(variable.upper() == "SSL_ENABLED" for variable in environ)
    return {
        variable.upper().removeprefix(prefix): (variable, value)
        for prefix in (reversed(_PREFIXES) if has_old else _PREFIXES[:1])
        for variable, value in environ.items()
        if variable.upper().startswith(prefix)
    }


def _is_on(variable: str, value: str) -> bool:
    from mesos_py.config.types import boolean

    try:
        return bool(boolean.parse(value or "true"))
    except ValueError as error:
        raise InvalidValue(variable, value, str(error)) from None
