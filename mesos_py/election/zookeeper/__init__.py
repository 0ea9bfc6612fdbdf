"""Leader election through ZooKeeper, using the node layout that Mesos clients expect.

`contender` and `detector` are the entry points, and `candidacy` runs one election attempt. Only
`session` and `sockets` use kazoo. `url`, `layout` and `lease` perform no I/O. `members` probes the
servers without a session.
"""
