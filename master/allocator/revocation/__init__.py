"""Revoke resources to meet frameworks' guaranteed needs."""
