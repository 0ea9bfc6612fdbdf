"""The operator API, shared by the gRPC and HTTP transports."""
