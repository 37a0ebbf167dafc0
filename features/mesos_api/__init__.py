"""Apache Mesos' HTTP APIs and native drivers, translated into this cluster's messages.

    request ─▶ gateway ─▶ scheduler/ ─▶ one framework for each subscription ─▶ the leading master
                      └─▶ master/ (operator API, endpoints) ─▶ the mirror for reads, the leader for change requests
    request ─▶ http_agent ─▶ agent/ (executor API, operator API, files)

`encoding/` reads and writes JSON and protobuf. `conversion/` converts offers, tasks and statuses.
"""
