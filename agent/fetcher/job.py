"""The newline-delimited JSON protocol between the agent and the fetcher subprocess.

The agent writes one job to stdin and keeps the pipe open, so EOF means that the agent died. The
subprocess writes progress messages to stdout, ending with "done" or "failed".

The fetcher subprocess imports this module, so it must not import mesos_py or grpc.
"""

from __future__ import annotations

from typing import Final, Literal, NotRequired, TypedDict

# A running agent may start the fetcher of a different release after a package change.
FORMAT: Final = 1


class Item(TypedDict):
    """One URI to fetch."""

    # Without the checksum fragment.
    uri: str
    # The URI with credentials and query removed, for messages.
    shown: str
    # Path components under the sandbox.
    target: list[str]
    executable: bool
    extract: bool
    # Expected (algorithm, hex digest).
    checksum: tuple[str, str] | None
    # Descriptor of a cache file to read instead of the URI.
    source: int | None
    # Whether the item is an upload, whose files keep their exact modes and modification times.
    upload: NotRequired[bool]
    # Whether `source` is a socket that delivers a sandbox archive with another task's outputs.
    outputs: NotRequired[bool]
    # The patterns of the paths to leave out of those outputs.
    exclude: NotRequired[list[str]]


def is_remote(item: Item) -> bool:
    """Return whether an item comes over the network while the subprocess reads it."""
    return item["source"] is None or item.get("outputs", False)


class Job(TypedDict):
    """The work for one fetcher subprocess."""

    # Absent means 1.
    format: NotRequired[int]
    items: list[Item]
    # uid, gid and groups to switch to, or None to keep the current user.
    user: tuple[int, int, list[int]] | None
    # Descriptor of the sandbox, or None to write the only item to `sink`.
    sandbox: int | None
    # Descriptor of the cache file to fill.
    sink: int | None
    # Limit on the total bytes written, including extracted data.
    max_bytes: int


class Message(TypedDict, total=False):
    """A message from the subprocess. The `what` key selects the type:

    - "start": work on `item` has begun.
    - "bytes": `bytes` have been transferred so far, out of `total` if known.
    - "got": the download is complete and has `bytes` bytes.
    - "unpacked": `entries` entries and `bytes` bytes were extracted.
    - "skipped": an entry of the outputs was left out because of `why`.
    - "done": the job succeeded.
    - "failed": the job failed because of `why`. `kind` is "source", "checksum", "refused" (unsafe
      archive or limit), "disk" or "other".
    """

    what: Literal["start", "bytes", "got", "unpacked", "skipped", "done", "failed"]
    item: int
    bytes: int
    total: int
    entries: int
    kind: str
    why: str
