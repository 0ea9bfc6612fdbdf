"""Advance reservations: where they are placed, how they are stored, and their status."""
