"""The set-up step. Arguments: uv, the user's cache, the container's ID, the files' digest."""

import sys
from pathlib import Path

from agent.venvs.building import main

sys.exit(main(sys.argv[1], Path(sys.argv[2]), *sys.argv[3:]))
