"""Framework lifecycle: subscription, standbys, status updates and executor messages."""
