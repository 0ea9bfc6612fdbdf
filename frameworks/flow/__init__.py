"""A scheduler that places tasks by min-cost flow (Firmament: Gog et al., OSDI 2016).

This engine is frozen: it gets fixes, but no new features.
"""
