"""sshare: list the caller's accounts with their shares."""

from frameworks.slurm.commands import accounts
from frameworks.slurm.commands.console import complain, show_table
from frameworks.slurm.core.options import Options, Parser, refuse_operands

PARSER = Parser(
    "U,Users u,user,users+ A,account,accounts+ M,clusters= o,format+ n,h,noheader "
    "p,parsable P,parsable2",
    "a,all l,long",
)
USAGE = "[OPTIONS]"
_DEFAULT = "Account%-20,User,RawShares,NormShares,EffectvUsage"
_LONG = "Account%-20,User,RawShares,NormShares,RawUsage,NormUsage,EffectvUsage,FairShare,LevelFS"


def run(options: Options, operands: list[str]) -> int:
    """Print a line for each role."""
    refuse_operands(operands)
    if "all" in options:
        complain("sshare", "shares belong to accounts, so other users are not listed", "warning")
    options.setdefault("format", _LONG if "long" in options else _DEFAULT)
    show_table("sshare", accounts.lines(options))
    return 0
