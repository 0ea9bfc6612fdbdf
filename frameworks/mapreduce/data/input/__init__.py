"""Job input: listing files, computing splits, locating blocks and reading lines."""
