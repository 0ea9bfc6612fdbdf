"""Emulated agents and frameworks, and the HTTP/2 client that the load generators share."""
