"""The login of root on a master's host.

Root can read the master's intermediate CA, and so signs its own certificate. That needs no running
daemon, no stored credential that could expire, and no rule that a policy could remove.
"""

from __future__ import annotations

import datetime
from pathlib import Path

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from mesos_py.config import textfiles
from mesos_py.security.directory import configs
from mesos_py.security.identity_files import CA_FILE
from mesos_py.security.logins.admission import LIFETIME_S
from mesos_py.security.logins.client import Answer
from mesos_py.security.logins.names import ROOT
from mesos_py.security.tls import certificates


def sign(issuer_file: Path, key: bytes) -> Answer:
    """Certify a PEM public key with the files that `setup master` wrote. Raises InvalidValue."""
    directory, pem = issuer_file.parent, textfiles.read_bytes("issuer", issuer_file)
    issuer = certificates.parse_pair(str(issuer_file), pem, pem)
    config = str(directory.with_suffix(".conf"))
    flags = textfiles.parse_toml("config", textfiles.read_text("config", config), source=config)
    public_key = serialization.load_pem_public_key(key)
    assert isinstance(public_key, ec.EllipticCurvePublicKey)
    now, lifetime = datetime.datetime.now(datetime.UTC), datetime.timedelta(seconds=LIFETIME_S)
    leaf = certificates.certify(issuer, public_key, ROOT, (), now, lifetime)
    return Answer(
        chain=(certificates.pem_of(leaf) + certificates.pem_of(issuer.certificate)).decode(),
        ca=textfiles.read_text("ca", directory / CA_FILE),
        master=configs.master_at(flags["master"]["issuer-masters"]),
        role="*",
        user="root",
        lifetime_s=LIFETIME_S,
    )
