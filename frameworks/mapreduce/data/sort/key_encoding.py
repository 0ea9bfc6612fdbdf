"""Order-preserving byte encodings of key fields.

An encoding contains no newline or NUL, and byte 1 appears only as its terminator. Concatenated
encodings therefore compare field by field.

- Bytes: 0, 1 and 2 are escaped as 2 2, 2 3 and 2 4.
- Numbers: the sign (0 negative, 1 zero, 2 positive), the count of integer digits (8 wide), then all
  digits. Negative numbers use the nines' complement and an end marker above all digits, so that
  longer ones sort first.
- Reversed: the bitwise complement of either encoding, in hexadecimal.
"""

from __future__ import annotations

import re
from typing import Final

from frameworks.mapreduce.data.sort.key_fields import KeyPart

END: Final = b"\x01"
_NUMBER: Final = re.compile(rb"[ \t]*(-?)([0-9]*)(?:\.([0-9]*))?")
_NEEDS_ESCAPE: Final = re.compile(rb"[\x00-\x02]")
_FROM_9: Final = bytes.maketrans(b"0123456789", b"9876543210")
_FROM_255: Final = bytes(range(255, -1, -1))


def encode(part: bytes, how: KeyPart) -> bytes:
    """Encode a key field so that byte order matches the ordering in `how`."""
    found = _number(part) if how.numeric else _bytes(part)
    if how.reverse:
        found = (found + END).translate(_FROM_255).hex().encode()
    return found + END


def _bytes(part: bytes) -> bytes:
    return _NEEDS_ESCAPE.sub(lambda needs_escape: bytes((2, needs_escape[0][0] + 2)), part)


def _number(part: bytes) -> bytes:
    if part.isdigit():
        # Fast path for the common case: three times faster than the regex.
        whole = part.lstrip(b"0")
        return b"2%08d%b" % (len(whole), whole) if whole else b"1"
    found = _NUMBER.match(part)
    assert found is not None  # the pattern matches the empty string
    char, digits, fraction = found.groups(b"")
    digits = digits.lstrip(b"0")
    fraction = fraction.rstrip(b"0")
    if not digits and not fraction:
        return b"1"
    size = b"%08d%b%b" % (len(digits), digits, fraction)
    return b"0" + size.translate(_FROM_9) + b"~" if char else b"2" + size
