"""Task kills, reconciliation and master-generated status updates."""
