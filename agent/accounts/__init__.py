"""The host's Unix accounts: their logins, those of their tasks, and the checks for `doctor`."""
