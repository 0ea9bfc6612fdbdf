"""Fair sharing of an agent's threads, downloads and disk among tenants (Unix users)."""
