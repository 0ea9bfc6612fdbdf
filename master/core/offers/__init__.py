"""Offers, inverse offers, offer operations and revocation."""
