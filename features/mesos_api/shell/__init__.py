"""The ports of Mesos' native drivers (`libprocess_port`, `sasl`), and the announcement in ZooKeeper."""
