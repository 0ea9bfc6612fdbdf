"""The former name of `mesos_py.base.prctl`, which stays runnable."""

from mesos_py.base.prctl import main

if __name__ == "__main__":
    main()
