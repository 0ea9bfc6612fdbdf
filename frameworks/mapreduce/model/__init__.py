"""Records shared by clients, the tracker and workers, and their JSON encoding."""
