"""The job tracker: the framework scheduler, which performs I/O on behalf of `core`.

One engine thread owns the core. Driver callbacks, client calls and I/O completions are queued to
it. Each round drains the queue, writes the journal and then executes the core's effects.
"""
