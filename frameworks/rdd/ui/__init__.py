"""The driver's status page and terminal progress bars."""
