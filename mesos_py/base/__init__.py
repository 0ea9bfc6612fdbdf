"""Small utilities shared by the SDK, the daemons and the frameworks."""
