"""A server's own ACLs, tokens and revocation lists, which are reloaded when their files change."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from mesos_py.security.authorization.acl_file import parse_acl_file
from mesos_py.security.authorization.authorizer import Authorizer
from mesos_py.security.flags import SecurityFlags
from mesos_py.security.policy.contents import PolicyText, Rules
from mesos_py.security.reloading import Reloadable, json_setting
from mesos_py.security.tls.contexts import read_pem
from mesos_py.security.tls.revocation import Revocations, parse_revocations
from mesos_py.security.tls.server import ServerTls
from mesos_py.security.tokens import parse_tokens


class PolicyFiles:
    """The local policy files that a server's flags name. The constructor raises InvalidValue."""

    def __init__(self, flags: SecurityFlags, tls: ServerTls | None) -> None:
        self._tls = tls
        self._permit_all = Authorizer()
        self._acls = _load("acls", flags.acls, parse_acl_file)
        self._tokens = _load("tokens", flags.tokens, parse_tokens)
        self._lists: Reloadable[Revocations] | None = None
        if (path := flags.tls_crl_file) is not None:
            field = "tls-crl-file"
            # Watch the CA file too, so that the revocation lists are verified again when the CAs
            # change.
            self._lists = Reloadable(
                field,
                (path, flags.tls_ca_file),
                lambda: self.parse_revocations(field, str(path), read_pem(field, path)),
            )
        self.sources: list[Reloadable[Any]] = [
            each for each in (self._acls, self._tokens, self._lists) if each is not None
        ]

    @property
    def text(self) -> PolicyText:
        """The contents of the files, as last loaded."""
        lists = self._lists.value.lists if self._lists else ()
        return PolicyText.of(
            self._acls.value[0] if self._acls else "",
            self._tokens.value[0] if self._tokens else "",
            b"".join(each.pem for each in lists).decode(),
        )

    @property
    def authority_names(self) -> set[str]:
        """The subjects of the trusted certificate authorities."""
        authorities = self._tls.current.trust.authorities if self._tls is not None else ()
        return {each.subject.rfc4514_string() for each in authorities}

    def rules(self, applied: Rules | None) -> Rules:
        """Return the rules to enforce: the cluster's `applied` policy, or else the local files.

        Local certificate revocations apply in both cases.
        """
        own = self._lists.value if self._lists else Revocations()
        if applied is not None:
            lists = (*own.lists, *applied.revocations.lists)
            return applied._replace(revocations=Revocations(lists))
        authorizer = self._acls.value[1] if self._acls else self._permit_all
        return Rules(authorizer, self._tokens.value[1] if self._tokens else {}, own)

    def parse_revocations(self, field: str, source: str, pem: bytes) -> Revocations:
        """Parse PEM revocation lists, and verify each list whose CA this server knows.

        Raises InvalidValue.
        """
        tls = self._tls.current if self._tls is not None else None
        known = (*tls.trust.authorities, *tls.chain[1:]) if tls is not None else ()
        return parse_revocations(field, source, pem, known)


def _load[T](
    name: str, given: object, parse: Callable[[str, str], T]
) -> Reloadable[tuple[str, T]] | None:
    """Load a JSON setting as a reloadable (text, parsed value) pair. Return None if it is unset."""
    if not given:
        return None
    return json_setting(name, str(given), lambda text, source: (text, parse(text, source)))
