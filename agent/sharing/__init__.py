"""Fair division of what the tenants of one agent share. A tenant is a Unix user."""
