"""The part of a login host's agent that vouches for Unix accounts."""
