"""Hadoop file name conventions, shared by MapReduce and the RDD engine.

URL resolution and glob matching stay in each framework because their rules differ: `**`,
escaped commas, globs that match hidden files, and the default file system.
"""

from __future__ import annotations

from typing import Final

# Limit on the number of patterns that `{a,b}` groups may expand to.
MAX_ALTERNATIVES: Final = 10_000

# Class name in org.apache.hadoop.io.compress -> file extension.
CODEC_EXTENSIONS: Final = {
    "GzipCodec": ".gz",
    "BZip2Codec": ".bz2",
    "ZStandardCodec": ".zst",
    "DefaultCodec": ".deflate",
    "DeflateCodec": ".deflate",
}


def is_hidden(path: str) -> bool:
    """Return whether the last component of `path` starts with `_` or `.`."""
    return path.rstrip("/").rpartition("/")[2].startswith(("_", "."))
