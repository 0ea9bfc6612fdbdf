"""The tests that Snakemake ships for executor plug-ins."""

from snakemake.common import tests
from snakemake_executor_plugin_slurm import ExecutorSettings


class TestSlurm(tests.TestWorkflowsLocalStorageBase):
    __test__ = True

    def get_executor(self):
        return "slurm"

    def get_executor_settings(self):
        return ExecutorSettings(init_seconds_before_status_checks=2)
