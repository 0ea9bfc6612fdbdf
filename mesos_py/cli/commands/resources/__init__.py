"""Commands that manage roles, reservations and persistent volumes."""
