from frameworks.rdd import SparkContext
from tests.kit.rdd.plain import PlainRunner


def test_default_rdd_partition_count_is_capped_only_after_repeated_growth():
    with SparkContext(runner=PlainRunner()) as sc:
        paths = edges = sc.parallelize([(1, 2)], 2)
        counts = []
        for _ in range(14):
            paths = paths.union(paths.join(edges).values()).distinct()
            counts.append(paths.getNumPartitions())
        assert counts == [6, 14, 30, 62] + [64] * 10
        assert paths.distinct(1000).getNumPartitions() == 1000
        wide = edges.repartition(1000)
        assert wide.join(wide).getNumPartitions() == 2000
        many = sc.union([sc.parallelize([each], 1) for each in range(300)])
        assert many.distinct().getNumPartitions() == 300
