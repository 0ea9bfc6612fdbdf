"""A job world whose registry has an identity, and can be lost, restored and accepted."""

from master.core.agents import identity
from master.core.state.registry import RESTORATION
from master.jobs import rewind
from master.registry.restoring import as_new_cluster
from master.registry.snapshot import Snapshot
from mesos_py.v1 import registry_pb2 as reg
from mesos_py.v1.jobs_pb2 import Input
from tests.kit.job_world.world import World


class RewindWorld(World):
    """A world in which each leader starts with the position in `memory`."""

    memory = None

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, checked=False, **options)
        self.invariants.on_start = lambda: self._follow(self.shell.core, Input(start={}))

    @property
    def identity(self):
        return self.core.cluster.identity

    def _elect(self, epoch):
        super()._elect(epoch)
        identity.start(self.core.cluster, self.memory, self.now())
        self._deliver()
        self.identity.on_change = self._on_change

    def _on_change(self):
        if self.shell.core is not None:
            self.shell.queue(lambda core: self._follow(core, Input()))

    def _follow(self, scheduler, message):
        rewind.fill(self.core.cluster, message)
        scheduler.follow_registry(message)

    def snapshot(self):
        """Return a copy of the registry, which the next change outdates."""
        self.run_for(2 * identity.MARK_S)
        return dict(self._records), dict(self.shell.records)

    def replace_registry(self, snapshot=({}, {}), run_s=120):
        """Start a leader on another registry, without telling it."""
        self.run_for(2 * identity.MARK_S)
        self._records, self.shell.records = map(dict, snapshot)
        self.fail_over()
        self.run_for(run_s)

    def restore(self, snapshot, run_s=120, resume_runs=False):
        record = reg.Restoration(id=self.uuid().hex(), resume_runs=resume_runs)
        record.restore_time.nanoseconds = int(self.now().wall_s * 1e9)
        records, jobs = snapshot
        self.replace_registry((records | {RESTORATION: record.SerializeToString()}, jobs), run_s)

    def restore_as_new_cluster(self, snapshot):
        records, jobs = snapshot
        record = reg.Restoration(id=self.uuid().hex())
        record.restore_time.nanoseconds = int(self.now().wall_s * 1e9)
        backup = Snapshot(1, records | {RESTORATION: record.SerializeToString()})
        self.replace_registry((as_new_cluster(backup).records, jobs), run_s=1)

    def accept(self):
        identity.accept(self.core.cluster, lambda: None, self.now())
        self._deliver()
        self.run_for(30)

    def reboot_all(self):
        for host in self.hosts.values():
            host.reboot()
        self.run_for(60)
