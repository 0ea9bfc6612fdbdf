"""Resources keep their reservations in a process that has never parsed one."""

import base64
import subprocess
import sys

# Written by 0.1.0: cpus:1, cpus(ads):2 and a persistent volume of 8 MB.
PICKLE = base64.b64decode(
    "gASVtQAAAAAAAACMEm1lc29zX3B5LnJlc291cmNlc5SMCVJlc291cmNlc5STlCmBlE59lCiMBl9wbGFpbpROjAZf"
    "cHJvdG+UTowGcmFuZ2VzlH2UjAdzY2FsYXJzlH2UKIwEY3B1c5RN6AOMCWNwdXMoYWRzKZRN0AeMMWRpc2soW1si"
    "YWRzIiwic3RhdGljIl0seyJ2b2x1bWUiOlsidjEiLCJkYXRhIl19XSmUTUAfdYwEc2V0c5R9lHWGlGIu"
)
PROGRAM = """
import pickle, sys
loaded = pickle.load(sys.stdin.buffer)
half = type(loaded)({name: milli // 2 for name, milli in loaded.scalars.items()})
print(loaded.has_reserved, loaded.has_volumes, loaded.contains(half))
print(loaded.unreserved, loaded.plain)
"""


def test_unpickled_resources_keep_their_reservations_and_volumes():
    output = subprocess.check_output([sys.executable, "-c", PROGRAM], input=PICKLE)
    assert output.decode().splitlines() == ["True True False", "cpus:1 cpus:3;disk:8"]
