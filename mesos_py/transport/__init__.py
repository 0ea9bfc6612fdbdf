"""gRPC settings, streams, queues and threads that carry calls and events."""
