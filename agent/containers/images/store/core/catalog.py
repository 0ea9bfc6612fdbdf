"""The stored images: who may reuse them, and which to remove first."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace
from typing import Final

from agent.containers.images.store.core.manifests import ImageConfig
from agent.containers.images.store.core.references import Reference

ANONYMOUS: Final = ""
# Per image, because short-lived tokens add a proof each. A dropped one costs a manifest request.
MAX_PROOFS: Final = 256


@dataclass(frozen=True)
class Proof:
    """Evidence that a registry served `reference` to the login with this fingerprint."""

    reference: Reference
    login: str


@dataclass(frozen=True)
class Record:
    """A stored image. `proofs` are ordered from oldest to newest."""

    digest: str
    config: ImageConfig
    size_bytes: int = 0
    proofs: tuple[Proof, ...] = ()

    def is_readable_with(self, proof: Proof) -> bool:
        """Return whether the holder of `proof` could download this image's blobs anyway.

        A manifest from another repository proves nothing: anyone can serve one that names them.
        """
        return any(
            each.login in (ANONYMOUS, proof.login)
            or each.reference.repository == proof.reference.repository
            for each in self.proofs
        )

    def with_proof(self, proof: Proof) -> Record:
        if proof in self.proofs:
            return self
        return replace(self, proofs=(*self.proofs, proof)[-MAX_PROOFS:])

    def untagged(self, proof: Proof) -> Record:
        """Replace a tag that has moved to another image with this image's digest."""
        rest = replace(self, proofs=tuple(each for each in self.proofs if each != proof))
        return rest.with_proof(Proof(proof.reference.at(self.digest), proof.login))


class Catalog:
    """Records and their times of last use, by digest."""

    def __init__(self) -> None:
        self.records: dict[str, Record] = {}
        self.used_at: dict[str, float] = {}
        self._by_proof: dict[Proof, Record] = {}

    def find(self, proof: Proof) -> Record | None:
        """Return the image that this name and login last resolved to."""
        return self._by_proof.get(proof)

    def put(self, record: Record, used_at: float) -> None:
        if record.digest in self.records:
            self.remove(record.digest)
        self.records[record.digest] = record
        self.used_at[record.digest] = used_at
        self._by_proof.update(dict.fromkeys(record.proofs, record))

    def remove(self, digest: str) -> None:
        del self.used_at[digest]
        for proof in self.records.pop(digest).proofs:
            self._by_proof.pop(proof, None)

    def readable_with(self, proof: Proof) -> list[str]:
        """Return the images whose blobs a pull may reuse."""
        return [each.digest for each in self.records.values() if each.is_readable_with(proof)]

    def next_victim(
        self, pinned: Collection[str], excluded: Collection[Reference]
    ) -> Record | None:
        """Return the least recently used image that is neither pinned nor excluded."""
        kept = {*pinned, *(each.digest for each in excluded)}
        candidates = (
            record
            for record in self.records.values()
            if record.digest not in kept
            and not any(each.reference in excluded for each in record.proofs)
        )
        return min(candidates, key=lambda record: self.used_at[record.digest], default=None)
