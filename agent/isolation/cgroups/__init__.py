"""The `cgroups` isolator, for cgroup v1, v2 and hybrid hosts.

Each container gets the cgroup `ROOT/AGENT_ID/CONTAINER_ID` in every hierarchy in use.

    isolator       runs each lifecycle step across all controllers
    layout         selects the hierarchies and handles v2 delegation
    cpu, io, ...   one module per controller
    parents        keeps parent cgroups' weights and protection in step with their containers
    oom            the thread that waits for OOM notifications
    trial          checks at start-up whether the host lets the agent use cgroups
    teardown       kills a cgroup's processes and removes it
    files          all access to the cgroup filesystem
    stat_parsing, options    pure parsers
"""
