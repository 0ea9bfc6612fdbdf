"""The program that mpirun starts in place of a rank. See `world`."""

import os
import zlib
from binascii import b2a_base64

from frameworks.slurm.core import environment

MARK = b"mesos-py-rank"
_PREFIXES = ("OMPI_", "OPAL_", "ORTE_", "PRTE_", "PMI", "MPI", "I_MPI_", "HYDRA_", "HFI_", "IPATH_")


def main() -> None:
    """Print this rank's MPI variables, and wait to be stopped."""
    own = {name: value for name, value in os.environ.items() if name.startswith(_PREFIXES)}
    # Slurm does not set these, and training libraries would take them as a sign of mpirun.
    own = {name: value for name, value in own.items() if not name.startswith("OMPI_COMM_WORLD")}
    rank = int(own.get("PMIX_RANK") or own["PMI_ID"])
    # Compression keeps the line below 4 KB, so that mpirun forwards the line in one piece.
    os.write(2, b"%s %d %s" % (MARK, rank, b2a_base64(zlib.compress(environment.pack(own)))))
    os.execv("/bin/sleep", ["sleep", "2000000000"])
