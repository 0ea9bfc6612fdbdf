"""Commands that take agents and machines out of service."""
