"""Container networking: namespaces, a bridge, port mappings and bandwidth limits."""
