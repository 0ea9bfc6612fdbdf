"""The former path of the script `mesos_py/base/prctl.py`.

A running `spark up` of an earlier release has this path in its spark-env.sh.
"""

import runpy
from pathlib import Path

if __name__ == "__main__":
    runpy.run_path(str(Path(__file__).parents[2] / "mesos_py/base/prctl.py"), run_name="__main__")
