"""Generation of container ids and status update UUIDs."""

from __future__ import annotations

import os


class RandomIds:
    """Generator of version 4 UUIDs, about ten times faster than `uuid.uuid4`."""

    def container_id(self) -> str:
        text = self.uuid().hex()
        return f"{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}"

    def uuid(self) -> bytes:
        random_bytes = bytearray(os.urandom(16))
        random_bytes[6] = random_bytes[6] & 0x0F | 0x40
        random_bytes[8] = random_bytes[8] & 0x3F | 0x80
        return bytes(random_bytes)
