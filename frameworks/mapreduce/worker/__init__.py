"""The executor, which runs each task attempt in its own process tree.

    worker (`executor`)      talks to the agent and tracker; never loads user code
      └── zygote             preloads libraries and forks attempts in milliseconds
            └── attempt      runs one task in its own directory
                  ├── feeder     pipes the input to the program
                  └── program    the user's command or forked function

`supervisor` manages the zygote and attempts, also for `local` jobs. `work_dir` defines the
directory layout.
"""
