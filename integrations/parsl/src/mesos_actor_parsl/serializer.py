"""Lets Parsl send functions under Python 3.15, whose code objects dill 0.4.1 cannot pickle."""

import cloudpickle
from parsl.serialize.concretes import PickleSerializer
from parsl.serialize.facade import register_method_for_code, register_method_for_data


class CloudpickleSerializer(PickleSerializer):
    """Serializes Parsl's apps and their arguments with cloudpickle. A worker reads them with the class that the
    identifier names. That class is Parsl's own, so workers need no adapter.
    """

    identifier = b"parsl.serialize.concretes PickleSerializer"

    def serialize(self, data: object) -> bytes:
        return bytes(cloudpickle.dumps(data))


def register_serializer() -> None:
    """Add the serializer to Parsl's. Parsl tries them in order, so it gets only what dill has refused."""
    register_method_for_code(CloudpickleSerializer())
    register_method_for_data(CloudpickleSerializer())
