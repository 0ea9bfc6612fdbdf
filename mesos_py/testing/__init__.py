"""Test support for authors of frameworks, executors and plug-ins.

- `fake_master`, `fake_agent`: scriptable peers that use real gRPC.
- `fake_cluster`: a simulated cluster whose tasks finish instantly.
- `builders`: test messages with useful defaults.
- `allocator_contract`, `isolator_contract`, `victims_contract`: pytest suites for plug-ins.
"""
