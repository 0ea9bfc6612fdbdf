"""The serializers that programs pass to SparkContext.  The engine itself always uses pickle."""

import marshal
import pickle


class CPickleSerializer:
    dumps = staticmethod(pickle.dumps)
    loads = staticmethod(pickle.loads)


class MarshalSerializer:
    dumps = staticmethod(marshal.dumps)
    loads = staticmethod(marshal.loads)


PickleSerializer = CPickleSerializer
