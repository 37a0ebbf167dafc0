"""The process of a master's gateway: `process` assembles it from features, and `supervisor` keeps it running."""
