"""Model schedulers. To add one, subclass `ModelScheduler`, list it here and generate its kind."""

from tests.kit.sharing.schedulers.commits import CommitScheduler
from tests.kit.sharing.schedulers.jobs import RealJobScheduler
from tests.kit.sharing.schedulers.offers import OfferScheduler, OldScheduler

KINDS = {
    "offers": OfferScheduler,
    "old": OldScheduler,
    "commits": CommitScheduler,
    "jobs": RealJobScheduler,
}
