"""The files of an identity directory. Each is optional."""

from __future__ import annotations

import json
from typing import Final

from mesos_py.formats import FORMAT_KEY

CA_FILE: Final = "ca.pem"
CERT_FILE: Final = "cert.pem"
# A master's intermediate CA, with its key.
ISSUER_FILE: Final = "issuer.pem"
KEY_FILE: Final = "key.pem"
LOGIN_FILE: Final = "login.json"
DEFAULTS_FILE: Final = "defaults.json"
DEFAULTS_FORMAT: Final = 1


def encode_defaults(**values: str) -> bytes:
    """Return the content of `defaults.json`."""
    return (json.dumps({FORMAT_KEY: DEFAULTS_FORMAT, **values}, indent=2) + "\n").encode()
