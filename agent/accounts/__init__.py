"""The part of an agent through which Unix accounts and their tasks log in."""
