"""Choose the security policy after a restore, so that revoked certificates stay revoked. No I/O."""

from __future__ import annotations

from collections.abc import Iterable

from mesos_py.security.policy import checks, contents
from mesos_py.security.policy.contents import PolicyText
from mesos_py.security.tls.revocation import RevocationList, Revocations, parse_revocations
from mesos_py.v1.security_pb2 import Revision


def policy_after_restore(current_record: bytes, backup_record: bytes) -> bytes:
    """Return the policy with the higher version, plus the revoked certificates of both policies.

    An empty record stands for no policy. Repeating the call with its result changes nothing.
    Raises InvalidValue or TooLarge.
    """
    if not current_record or not backup_record:
        return current_record or backup_record
    current, backup = Revision.FromString(current_record), Revision.FromString(backup_record)
    current_lists, backup_lists = _lists_of(current), _lists_of(backup)
    if checks.is_of_replaced_directory(backup_lists, current_lists):
        return current_record
    # Versions restart at 1 in a rebuilt cluster, so the policy with the lower version can have
    # newer certificate revocation lists (CRLs).
    if current.version > backup.version:
        chosen, own = current, current_lists
        # Do not bring back the CRLs of a CA that was retired after the backup.
        others = [each for each in backup_lists.lists if each.issuer in own.latest]
    else:
        chosen, own, others = backup, backup_lists, list(current_lists.lists)
    newer = [each for each in others if not _is_covered(each, own.lists)]
    text = contents.unpack(chosen)
    if newer:
        kept = [each for each in own.lists if not _is_covered(each, newer)]
        crl = b"".join(each.pem for each in (*kept, *newer)).decode()
        text = PolicyText.of(text.acls, text.tokens, crl)
    # Two different policies must not share a version.
    if newer or (chosen.version == current.version and chosen.digest != current.digest):
        chosen.MergeFrom(contents.pack(text))
        chosen.version += 1
    return chosen.SerializeToString()


def _is_covered(old: RevocationList, lists: Iterable[RevocationList]) -> bool:
    # Any newer revocation list (CRL) of an external CA supersedes `old`, because such CAs drop
    # expired entries. A mesos-py CA's list must also contain all old entries. Otherwise it comes
    # from a diverged copy of the security directory.
    return any(
        each.issuer == old.issuer
        and each.order >= old.order
        and (not old.is_own or old.entries <= each.entries)
        for each in lists
    )


def _lists_of(revision: Revision) -> Revocations:
    crl = contents.unpack(revision).crl
    return parse_revocations("crl", "the policy", crl.encode(), ()) if crl else Revocations()
