"""Rotate the certificate authority in stages. The operator distributes files between stages.

The state file records when each stage starts and ends. Stages are idempotent, so a stage that
crashed can be completed by running it again.
"""

from __future__ import annotations

import datetime
import os
from pathlib import Path
from typing import NamedTuple

from cryptography import x509

from mesos_py.base.atomic_files import write_durably
from mesos_py.errors import Refused
from mesos_py.security.authority import CA_LIFETIME, Authority
from mesos_py.security.directory import ca
from mesos_py.security.directory.state import Stage, State
from mesos_py.security.identity import CA_FILE, CERT_FILE
from mesos_py.security.tls import certificates


class Rotated(NamedTuple):
    """A completed rotation stage, and the identities that the operator must distribute again."""

    stage: Stage
    identities: list[str]


def next_stage(state: State) -> Stage:
    """Return the stage to run: an interrupted stage, or else the next stage in order."""
    if state.stage is None:
        return Stage.TRUST
    stages = list(Stage)
    return stages[(stages.index(state.stage) + state.complete) % len(stages)]


def rotate(authority: Authority, stage: Stage | None = None) -> Rotated:
    """Run a stage of the CA rotation, by default the next stage.

    `stage` may also repeat the latest stage. Any other stage raises Refused.
    """
    files = authority.ca
    with files.locked():
        state = files.state()
        due = next_stage(state)
        stage = stage or due
        if stage not in (due, state.stage):
            raise Refused(f"stage: {str(stage)!r}: is out of order; the next stage is {str(due)!r}")
        # Read all issued credentials now, so that a damaged file fails the stage before it changes
        # anything.
        authority.issued()
        if stage is due:
            if not state.is_rotating:
                _create_authority(files)
            _record(files, state._replace(stage=stage, complete=False))
            _run(authority, stage)
            _record(files, state._replace(stage=stage, complete=True))
        if stage is Stage.FINISH:
            for name in (ca.OLD_FILE, ca.NEW_FILE):
                (files.path / name).unlink(missing_ok=True)
        valid = {each.principal for each in authority.issued() if each.is_valid}
        return Rotated(stage, sorted(filter(_has_directory, valid)))


def _has_directory(principal: str) -> bool:
    # Names with a slash belong to masters' intermediate CAs and to join keys. These exist only
    # inside join tokens, which `setup token` regenerates.
    return "/" not in principal


def _create_authority(files: ca.CaFiles) -> None:
    new = ca.new_authority(CA_LIFETIME, has_issuers=bool(files.state().master_ids))
    for name, pair in {ca.OLD_FILE: files.signer(), ca.NEW_FILE: new}.items():
        write_durably(files.path / name, pair.pem, private=True)


def _record(files: ca.CaFiles, state: State) -> None:
    # Fsync the directories first, so that the stage's renames are durable before the state is
    # saved.
    for each in (*files.path.parent.iterdir(), files.path / "issued"):
        if each.is_dir():
            _fsync(each)
    files.save(state)
    _fsync(files.path)


def _fsync(directory: Path) -> None:
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def _run(authority: Authority, stage: Stage) -> None:
    files = authority.ca
    old = files.pair(ca.OLD_FILE)
    unexpired = [
        each
        for each in files.issued()
        if each.issuer == old.certificate.subject and each.not_valid_after_utc > ca.now()
    ]
    if stage is Stage.REISSUE:
        files.install(files.pair(ca.NEW_FILE))
        _reissue(authority, unexpired)
    elif stage is Stage.FINISH:
        # Revoke the old CA itself, to also cover unrecorded certificates that were signed with a
        # stolen key.
        files.revoke([*unexpired, old.certificate], old)
    pem = files.trusted_pem()
    for path in authority.directory.glob(f"*/{CA_FILE}"):
        write_durably(path, pem)


def _reissue(authority: Authority, old: list[x509.Certificate]) -> None:
    """Replace each principal's valid certificate with one that has the same hosts and expiry."""
    revoked = {each.id for each in authority.issued() if each.revoked}
    valid: dict[str, list[x509.Certificate]] = {}
    for each in sorted(old, key=lambda each: each.not_valid_before_utc):
        name = certificates.common_name(each)
        if f"{each.serial_number:x}" not in revoked and _has_directory(name):
            valid.setdefault(name, []).append(each)
    for name, found in valid.items():
        current = ca.read_certificate(authority.directory / name / CERT_FILE)
        if current is not None and current.issuer != found[0].issuer:
            continue
        model = current if current is not None and current in found else found[-1]
        # A certificate cannot expire later than its CA.
        limit = authority.ca.signer().certificate.not_valid_after_utc - datetime.timedelta(days=1)
        lifetime = min(model.not_valid_after_utc, limit) - ca.now()
        authority.issue_certificate(name, certificates.hosts_of(model), lifetime)
