"""Task and executor lifecycle: launch, checks, kills and exits."""
