"""HTTP code shared by the master, the agent and the SDK: server, encodings and streams."""
