"""The tracker's scheduling logic: events in, effects out, with no I/O or clock."""
