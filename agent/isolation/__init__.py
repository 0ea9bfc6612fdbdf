"""Isolators, which limit and measure the resources that containers use."""
