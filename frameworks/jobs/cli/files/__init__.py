"""The client's side of the `files` of a job: reading, sending and comparing them."""
