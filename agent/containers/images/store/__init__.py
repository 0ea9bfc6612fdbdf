"""The image store: pulls, unpacks, shares and collects images."""
