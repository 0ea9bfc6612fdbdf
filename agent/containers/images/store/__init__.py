"""The image store: pulls, unpacks, shares and garbage-collects images."""
