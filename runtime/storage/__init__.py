"""Building blocks of durable stores: checksums, a log's high-water mark, and a reserve of disk space."""
