"""The name of a run without --name.

Other users can read a run's name in the queue, and arguments may be secret. So a default name
comes only from the program, and is "run" whenever it takes a shell to tell which word that is:

    A=1 ./bin/train.sh --token abc    train.sh
    A=x;sleep 500                     sleep
    A=$(cat secret) sleep 500         run
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

MAX_NAME: Final = 100

_PROGRAM: Final = r"(?:[\w.+~@${}-]*/)*(?P<name>\w[\w.+-]*)"
# Only a value without spaces, or with quotes that hide no further syntax, has an obvious end.
_ASSIGNMENT: Final = (
    r"""[A-Za-z_]\w*=(?:[\w.,:/=+~@%$-]|'[^'\\]*'|"[^"\\`({\[]*")*(?:[ \t\n;]|&&)+"""
)
_SHELL_START: Final = rf"""\s*(?:{_ASSIGNMENT})*(?P<quote>["']?){_PROGRAM}(?P=quote)(?![^\s;&|])"""


def default_name(words: Sequence[str], *, shell: bool, image: str | None = None) -> str:
    """Return the name of the program or image that a command runs, or else "run"."""
    if image is not None and not (shell and words):
        # The words may all be arguments of the image's ENTRYPOINT. team/train:v2 gives "train".
        found = re.fullmatch(_PROGRAM, re.split("[:@]", image.rpartition("/")[2])[0])
    elif shell:
        found = re.match(_SHELL_START, " ".join(words))
    else:
        found = re.fullmatch(_PROGRAM, words[0])
    return found["name"][:MAX_NAME] if found else "run"
