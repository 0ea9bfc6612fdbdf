"""The parts of the posix containerizer, which `agent.containers.launcher` combines."""
