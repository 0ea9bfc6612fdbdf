"""A framework that runs MPI jobs with an unmodified MPICH or Open MPI installation.

    mesos-py mpi run -n 8 ./program args

`cli` parses the options. `runner` holds offers until all ranks fit (`frameworks.common.gang`),
obtains each host's proxy command from the MPI launcher (`backends`) and runs the proxies as tasks.
`core` determines when the job is finished and its exit code.
"""
