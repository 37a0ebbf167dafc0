"""Encodings of Apache Mesos' v1 APIs: JSON, protobuf and RecordIO. Start at `codec`.

This cluster's own messages are in `protocol/messages/`.
"""
