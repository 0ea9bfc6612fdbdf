"""Bring one copy of a security directory up to date with another.

Each master has a copy, and commands may change any of them. Three parts are reconciled separately:

- The records of issued certificates only grow, so every copy gets all of them.
- The keys and the state come from the copy that has seen the most changes of CA or masters.
- The policy is replaced only by one whose directory has held it before, so no edit is lost.
"""

from __future__ import annotations

import contextlib
import datetime
from pathlib import Path

from mesos_py.base.atomic_files import write_durably
from mesos_py.errors import InvalidValue
from mesos_py.security.authority import ADMIN
from mesos_py.security.directory.ca import LOCK_FILE, NEW_FILE, CaFiles, read_certificate
from mesos_py.security.directory.names import CA_DIR
from mesos_py.security.flags import ACLS_FILE, CRL_FILE, POLICY_DIR
from mesos_py.security.identity_files import CA_FILE, CERT_FILE
from mesos_py.security.policy.directory import POLICY_FILES, PolicyDirectory
from mesos_py.security.tls import certificates


def is_same_cluster(first: Path, second: Path) -> bool:
    """Return whether two directories trust a common CA, or one of them is still empty."""
    known = [_authorities(each) for each in (first, second)]
    return not all(known) or not known[0].isdisjoint(known[1])


def update(target: Path, source: Path) -> None:
    """Add to `target` whatever is newer in `source`, which must have keys. Raises InvalidValue."""
    target.mkdir(0o700, parents=True, exist_ok=True)
    is_behind = not (target / CA_DIR / CERT_FILE).exists() or _age(target) < _age(source)
    for name in (CA_DIR, f"{CA_DIR}/issued", POLICY_DIR):
        (target / name).mkdir(0o700, exist_ok=True)
    for record in (source / CA_DIR / "issued").glob("*.pem"):
        if not (copy := target / record.relative_to(source)).exists():
            write_durably(copy, record.read_bytes())
    wanted, held = _key_files(source), _key_files(target)
    # At the same age, the source may still have additional files, such as ZooKeeper's CA.
    if is_behind or _age(target) == _age(source):
        # The certificate comes last, because it marks a copy as complete.
        for name in sorted(wanted, key=lambda each: each == CERT_FILE):
            if name not in held or (is_behind and held[name] != wanted[name]):
                write_durably(target / CA_DIR / name, wanted[name], private=True)
    if is_behind:
        for name in held.keys() - wanted.keys():
            (target / CA_DIR / name).unlink()
    _update_policy(target, source)


def _authorities(directory: Path) -> set[object]:
    found: set[object] = set()
    for path in (directory / ADMIN / CA_FILE, *(directory / CA_DIR).glob("*.pem")):
        with contextlib.suppress(OSError, InvalidValue):
            found.update(certificates.parse_certificates("ca", str(path), path.read_bytes()))
    return found


def _key_files(directory: Path) -> dict[str, bytes]:
    found = (each for each in (directory / CA_DIR).iterdir() if each.is_file())
    return {each.name: each.read_bytes() for each in found if each.name != LOCK_FILE}


def _age(directory: Path) -> tuple[datetime.datetime, int]:
    """Return a key that orders copies. The newest CA comes first, so that its key is never lost."""
    files = CaFiles(directory / CA_DIR, directory / POLICY_DIR / CRL_FILE)
    found = (read_certificate(files.path / name) for name in (CERT_FILE, NEW_FILE))
    return max(each.not_valid_before_utc for each in found if each), files.generation()


def _update_policy(target: Path, source: Path) -> None:
    old, new = PolicyDirectory(target), PolicyDirectory(source)
    text = new.read(validate=False)
    if (target / POLICY_DIR / ACLS_FILE).exists():
        if new.unknown_parts(before := old.read(validate=False), text):
            return
        old.remember(before)
    for name in POLICY_FILES.values():
        data, path = (source / POLICY_DIR / name).read_bytes(), target / POLICY_DIR / name
        if not path.exists() or path.read_bytes() != data:
            write_durably(path, data)
    old.remember_all_of(new)
