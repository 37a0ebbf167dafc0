"""What a running process of the previous release needs from this release's files."""
