"""On-disk storage, linking and deletion of persistent and named volumes."""
