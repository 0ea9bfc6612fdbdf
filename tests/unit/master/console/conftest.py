import pytest

from master.api.operator.visibility import EVERYTHING
from master.console.cache import Cache
from master.console.paging import Query
from master.console.server import PAGES
from tests.kit.master.operator_service import Scene


class ConsoleScene(Scene):
    """A master core whose console pages can be read without HTTP."""

    def __init__(self):
        super().__init__()
        self.cache = Cache()

    def query(self, page="call", **parameters):
        return Query(page, parameters, self.service, EVERYTHING, self.cache)

    async def page(self, page, **parameters):
        self.cache.clear()
        return await PAGES[page](self.query(page, **parameters))


@pytest.fixture
async def scene():
    made = ConsoleScene()
    yield made
    await made.cache.close()
    await made.channels.close()
    made.shell.stop()
