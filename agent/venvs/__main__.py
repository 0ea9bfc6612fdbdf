"""The set-up step. Arguments: uv, the user's cache, and any required Python and packages."""

import sys
from pathlib import Path

from agent.venvs.building import main
from agent.venvs.versions import Versions

_pinned = Versions(sys.argv[3], sys.argv[4:]) if sys.argv[3:] else None
sys.exit(main(sys.argv[1], Path(sys.argv[2]), _pinned))
