"""Files that clients upload to the leading master, for agents to fetch."""
