"""The executor and its workers, behind the interface of `concurrent.futures`. Start at `executor`."""
