import io
import random

import pytest

from frameworks.rdd.compute import compression


@pytest.mark.parametrize("wrap", [compression.deflate, compression.zstd])
def test_concatenated_streams_are_read_and_truncation_is_an_error(wrap):
    data, file = random.Random(0).randbytes(50_000) + bytes(500_000), io.BytesIO()
    with wrap(file, "wb") as writer:
        writer.write(data)
    assert wrap(io.BytesIO(file.getvalue() * 2), "rb").read() == data * 2
    with pytest.raises(EOFError):
        wrap(io.BytesIO(file.getvalue()[:-3]), "rb").read()
