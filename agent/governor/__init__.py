"""The governor, which adjusts containers' CPU weights and process limits to their actual usage.

loop        runs the two policies four times per second
cpu         gives services precedence while they stay within their allocation
hogs        makes the kernel wake services on the cores that batch work occupies
pids        stops the tenant that is using up the process IDs
rules       the arithmetic of the policies, without I/O
members     what the policies know of a container, and where its cgroups are
"""
