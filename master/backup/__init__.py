"""Registry backups: the file format, the CLI commands and the master's backup service."""
