"""The Unix user of this process."""

import getpass


def default_user() -> str:
    """Return the current user's name, or "nobody" if it cannot be determined."""
    try:
        return getpass.getuser()
    except KeyError, OSError, ImportError:
        return "nobody"
