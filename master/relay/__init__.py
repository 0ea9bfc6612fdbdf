"""The relay, which carries streams between clients and tasks through the master's gRPC port."""
