"""The event loop runtime around the core: timers, links, fair queuing and the leader lease."""
