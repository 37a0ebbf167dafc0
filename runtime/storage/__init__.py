"""What durable stores need of a disk: checksums, proof of the length of a log, and a reserve of space."""
