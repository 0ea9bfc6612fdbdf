"""Cluster simulation in virtual time, on a fast model or on the real master core."""
