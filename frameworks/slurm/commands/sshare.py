"""sshare: list the caller's accounts with their shares."""

from frameworks.slurm.commands import accounts
from frameworks.slurm.commands.console import show
from frameworks.slurm.core.options import Options, Parser, refuse_operands

PARSER = Parser(
    "U,Users u,user,users+ A,account,accounts+ M,clusters= o,format+ n,h,noheader "
    "p,parsable P,parsable2"
)
USAGE = "[OPTIONS]"


def run(options: Options, operands: list[str]) -> int:
    """Print a line for each role."""
    refuse_operands(operands)
    show(accounts.lines({"format": "Account%-20,User,RawShares,NormShares,EffectvUsage"} | options))
    return 0
