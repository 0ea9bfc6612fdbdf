"""The cluster's security policy: its contents, its checks and each daemon's copy."""
