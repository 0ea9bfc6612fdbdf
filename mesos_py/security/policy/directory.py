"""The policy files of a security directory, and the history of their contents.

A directory may replace the cluster's current policy only if that policy is in the directory's
history. Otherwise an old or diverged copy of the directory would undo revocations and other
changes.
"""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Final

from mesos_py.base.atomic_files import write_durably
from mesos_py.config import fields, textfiles
from mesos_py.errors import InvalidValue
from mesos_py.formats import FORMAT_KEY, pop_format
from mesos_py.security.authorization.acl_file import parse_acl_file
from mesos_py.security.flags import ACLS_FILE, CRL_FILE, POLICY_DIR, TOKENS_FILE
from mesos_py.security.policy.contents import PolicyText
from mesos_py.security.tls.revocation import parse_revocations
from mesos_py.security.tokens import parse_tokens

# The leading dot avoids a collision with the directory of an identity.
HISTORY_FILE: Final = ".policy-history.json"
FORMAT: Final = 1
_MAX_DIGESTS: Final = 30_000
POLICY_FILES: Final = {"acls": ACLS_FILE, "tokens": TOKENS_FILE, "crl": CRL_FILE}
_PARSERS: Final[dict[str, Callable[[str, str], object]]] = {
    "acls": parse_acl_file,
    "tokens": parse_tokens,
    "crl": lambda text, source: parse_revocations("crl", source, text.encode()),
}


class PolicyDirectory:
    """The files in DIR/policy. Methods raise InvalidValue, or OSError if they cannot write."""

    def __init__(self, directory: Path) -> None:
        self._paths = {part: directory / POLICY_DIR / name for part, name in POLICY_FILES.items()}
        self._history = directory / HISTORY_FILE

    def read(self, *, validate: bool = True) -> PolicyText:
        """Read the policy files. Only the ACL file must exist."""
        texts = dict.fromkeys(POLICY_FILES, "")
        for part, path in self._paths.items():
            if part == "acls" or os.path.lexists(path):
                texts[part] = textfiles.read_text(part, path)
                if validate:
                    _PARSERS[part](texts[part], str(path))
        return PolicyText.of(**texts)

    def replace(self, text: PolicyText) -> list[Path]:
        """Write the policy files that differ from `text`. Return the old files' backup paths."""
        if not self._paths["acls"].parent.is_dir():
            raise InvalidValue("directory", str(self._history.parent), f"has no {POLICY_DIR}/")
        backups = []
        for (part, path), new in zip(self._paths.items(), text, strict=True):
            if path.exists():
                old = path.read_bytes()
                if getattr(PolicyText.of(*[old.decode(errors="replace")] * 3), part) == new:
                    continue
                backups.append(path.with_name(f"{path.name}.old"))
                write_durably(backups[-1], old)
            if new:
                write_durably(path, f"{new}\n".encode())
            else:
                path.unlink(missing_ok=True)
        self.remember(text)
        return backups

    def remember(self, text: PolicyText) -> None:
        """Record a policy's digests in the history of this directory's contents.

        Errors are ignored, because a missing entry is safe: at worst, `security apply` takes the
        directory for an outdated copy and refuses to apply it.
        """
        self._add(text.digests.values())

    def remember_all_of(self, other: PolicyDirectory) -> None:
        """Add the history of the directory from which this one has copied its policy."""
        self._add([*other._known(), *other.read(validate=False).digests.values()])

    def _add(self, digests: Iterable[str]) -> None:
        with contextlib.suppress(InvalidValue, OSError):
            known = dict.fromkeys(self._known())
            if new := [each for each in dict.fromkeys(digests) if each not in known]:
                content = {FORMAT_KEY: FORMAT, "digests": [*known, *new][-_MAX_DIGESTS:]}
                write_durably(self._history, json.dumps(content).encode())

    @contextlib.contextmanager
    def recording(self) -> Iterator[None]:
        """If the block changes the policy files, add their old and new contents to the history."""
        before = self._read_if_possible()
        try:
            yield
        finally:
            if (after := self._read_if_possible()) != before:
                self.remember(before)
                self.remember(after)

    def _read_if_possible(self) -> PolicyText:
        try:
            return self.read(validate=False)
        except InvalidValue:
            return PolicyText()

    def unknown_parts(self, in_force: PolicyText, own: PolicyText) -> list[str]:
        """Return the files of the cluster's policy whose content this directory has never had."""
        known = {*self._known(), *own.digests.values(), *PolicyText().digests.values()}
        return [part for part, digest in in_force.digests.items() if digest not in known]

    def _known(self) -> list[str]:
        if not self._history.exists():
            return []
        source = str(self._history)
        text = textfiles.read_text(source, self._history)
        content = textfiles.parse_strict_json(source, text, source=source)
        pop_format(source, content, FORMAT)
        content = fields.json_object(source, content, ("digests",), ("digests",))
        return [str(each) for each in fields.array(source, content["digests"])]
