"""The stored images: who may reuse them, and which to remove first."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import takewhile
from typing import Final

from agent.containers.images.store.core.manifests import ImageConfig
from agent.containers.images.store.core.references import Reference

ANONYMOUS: Final = ""
# The maximum number of (name, credentials) pairs to remember per image. Short-lived registry tokens
# would otherwise grow the list forever. Forgetting a pair only costs one more manifest request.
MAX_PROOFS: Final = 256


@dataclass(frozen=True)
class Proof:
    """A record that a registry served an image to a set of credentials.

    The record proves that these credentials may read the image. `reference` is the requested image
    name, and `login` is a salted hash of the credentials.
    """

    reference: Reference
    login: str
    # The digest of the index or manifest that the registry returned. Empty in records from version
    # 1 of the store's format.
    source: str = field(default="", compare=False)

    def at(self, digest: str) -> Proof:
        return Proof(self.reference.at(digest), self.login, digest)


@dataclass(frozen=True)
class Layer:
    """An unpacked image layer. `id` is a hash of this layer and all layers below it."""

    id: str
    size_bytes: int


@dataclass(frozen=True)
class Record:
    """A stored image.

    Attributes:
        proofs: The names and credentials for which a registry served the image, oldest first.
        layers: The layers, lowest first. Empty if the image is stored as one flattened tree.
        tenants: The users who had launched the image when the record was written.
    """

    digest: str
    config: ImageConfig
    size_bytes: int = 0
    proofs: tuple[Proof, ...] = ()
    layers: tuple[Layer, ...] = ()
    tenants: tuple[str, ...] = ()

    def is_readable_with(self, proof: Proof) -> bool:
        """Return whether a pull with the name and credentials in `proof` may reuse this image.

        That is the case if the image was pulled anonymously, with the same credentials, or from the
        same repository. A matching manifest alone is not enough, because anyone can serve a
        manifest that names this image's blobs.
        """
        return any(
            each.login in (ANONYMOUS, proof.login)
            or each.reference.repository == proof.reference.repository
            for each in self.proofs
        )

    def names(self) -> Iterator[Proof]:
        """Yield each (name, credentials) pair under which this image can be looked up.

        Every recorded name is also yielded in its REPOSITORY@DIGEST forms.
        """
        for each in self.proofs:
            yield from (each, each.at(self.digest), each.at(each.source or self.digest))

    def source_digest(self, proof: Proof) -> str:
        """Return the digest that the name in `proof` resolved to."""
        recorded = (each.source for each in self.proofs if each == proof)
        return proof.reference.digest or next(recorded, "") or self.digest

    def with_proof(self, proof: Proof) -> Record:
        if proof in self.proofs:
            return self
        return replace(self, proofs=(*self.proofs, proof)[-MAX_PROOFS:])

    def untagged(self, proof: Proof) -> Record:
        """Return a copy of the record in which the tag in `proof` is replaced by its old digest.

        Use this when the tag has moved to another image. This image stays accessible by digest.
        """
        rest = replace(self, proofs=tuple(each for each in self.proofs if each != proof))
        return rest.with_proof(proof.at(self.source_digest(proof)))

    def parts(self) -> tuple[Layer, ...]:
        """Return the image's layers, counting a flattened image as a single layer."""
        return self.layers or (Layer(self.digest, self.size_bytes),)


class Catalog:
    """The in-memory index of stored images, with each image's tenants and time of last use."""

    def __init__(self) -> None:
        self.records: dict[str, Record] = {}
        self.used_at: dict[str, float] = {}
        self.tenants: dict[str, set[str]] = {}
        self._by_proof: dict[Proof, Record] = {}

    def find(self, proof: Proof) -> Record | None:
        """Return the image that the name and credentials in `proof` last resolved to."""
        return self._by_proof.get(proof)

    def put(self, record: Record, used_at: float) -> None:
        tenants = {*record.tenants, *self.tenants.get(record.digest, ())}
        if record.digest in self.records:
            self.remove(record.digest)
        self.records[record.digest] = record
        self.used_at[record.digest] = used_at
        self.tenants[record.digest] = tenants
        self._by_proof.update(dict.fromkeys(record.names(), record))

    def remove(self, digest: str) -> None:
        del self.used_at[digest], self.tenants[digest]
        for proof in self.records.pop(digest).names():
            self._by_proof.pop(proof, None)

    def readable(self, digest: str, proof: Proof) -> Record | None:
        """Return a stored image, or None if it is missing or `proof` gives no access to it."""
        record = self.records.get(digest)
        return record if record is not None and record.is_readable_with(proof) else None

    def readable_with(self, proof: Proof) -> list[Record]:
        """Return the images whose layers a pull may reuse."""
        return [each for each in self.records.values() if each.is_readable_with(proof)]

    def reusable_layers(self, ids: Sequence[str], proof: Proof) -> list[Layer]:
        """Return the layers at the start of `ids` that are stored and accessible with `proof`."""
        known = {each.id: each for record in self.readable_with(proof) for each in record.layers}
        return [known[each] for each in takewhile(known.__contains__, ids)]

    def layer_ids(self) -> set[str]:
        return {each.id for record in self.records.values() for each in record.layers}

    def size_bytes(self) -> int:
        """Return the disk space of all images, counting each layer once."""
        records = list(self.records.values())
        return sum({each.id: each.size_bytes for r in records for each in r.parts()}.values())

    def usage(self, only: Collection[str] | None = None) -> Counter[str]:
        """Return each tenant's bytes. A layer is divided evenly among the tenants that use it.

        `only` has the digests of the images to count, by default all.
        """
        users: defaultdict[str, set[str]] = defaultdict(set)
        sizes = {}
        for record in self.records.values():
            for part in record.parts() if only is None or record.digest in only else ():
                users[part.id] |= self._charged(record)
                sizes[part.id] = part.size_bytes
        usage: Counter[str] = Counter()
        for layer_id, tenants in users.items():
            usage.update(dict.fromkeys(tenants, sizes[layer_id] // len(tenants)))
        return usage

    def next_victim(
        self,
        pinned: Collection[str],
        excluded: Collection[Reference],
        incoming: Mapping[str, int] | None = None,
    ) -> Record | None:
        """Return the least recently used image of the tenant that uses the most space.

        `incoming` has the bytes that tenants are about to add. An image that several tenants share
        is ranked by whichever of them uses the least space. Pinned and excluded images are never
        chosen.
        """
        kept = {*pinned, *(each.digest for each in excluded)}
        candidates = (
            record
            for record in self.records.values()
            if record.digest not in kept
            and not (excluded and any(each.reference in excluded for each in record.names()))
        )
        usage = self.usage()
        usage.update(incoming or {})

        def rank(record: Record) -> tuple[int, float]:
            return -min(usage[each] for each in self._charged(record)), self.used_at[record.digest]

        return min(candidates, key=rank, default=None)

    def _charged(self, record: Record) -> set[str]:
        # Charge an image without recorded tenants to a placeholder until someone launches it.
        return self.tenants[record.digest] or {""}
