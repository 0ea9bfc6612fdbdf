"""The host's Unix accounts: vouching for them on a login host, and checking them for `doctor`."""
