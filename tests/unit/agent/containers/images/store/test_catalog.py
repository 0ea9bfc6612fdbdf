from agent.containers.images.store.core.catalog import Catalog, Layer, Record
from agent.containers.images.store.core.manifests import ImageConfig
from agent.containers.images.store.core.space import greediest


def catalog_of(*images):
    """Build a catalog from (digest, tenants, sizes by layer), least recently used first."""
    catalog = Catalog()
    for used_at, (digest, tenants, sizes) in enumerate(images):
        layers = tuple(Layer(*each) for each in sizes.items())
        catalog.put(Record(digest, ImageConfig(), layers=layers, tenants=tuple(tenants)), used_at)
    return catalog


def test_shared_layer_counts_once_and_is_divided_among_its_tenants():
    catalog = catalog_of(
        ("a", ["ann"], {"base": 100, "a": 1}),
        ("b", ["ann"], {"base": 100, "b": 2}),
        ("c", ["bob"], {"base": 100}),
    )
    assert (catalog.size_bytes(), catalog.usage()) == (103, {"ann": 53, "bob": 50})


def test_collection_starts_with_the_greedy_tenants_own_oldest_image():
    catalog = catalog_of(
        ("small", ["modest"], {"a": 10}),
        ("shared", ["modest", "greedy"], {"b": 10}),
        ("old", ["greedy"], {"c": 50}),
        ("new", ["greedy"], {"d": 50}),
    )
    order = []
    while victim := catalog.next_victim([], []):
        order.append(victim.digest)
        catalog.remove(victim.digest)
    assert order == ["old", "new", "small", "shared"]


def test_incoming_pull_counts_against_its_tenant():
    catalog = catalog_of(("a", ["modest"], {"a": 10}), ("b", ["greedy"], {"b": 5}))
    assert catalog.next_victim([], [], {"greedy": 100}) == catalog.records["b"]


def test_largest_pull_of_the_greediest_tenant_gives_way():
    assert greediest([("modest", 5), ("greedy", 3), ("greedy", 4)]) == 2
