"""Files that the leader holds for clients until their agents have fetched them."""
