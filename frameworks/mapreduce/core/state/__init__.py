"""Jobs, tasks, agents and options, and the journal records that change them."""
