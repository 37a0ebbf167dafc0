"""The larger pages that `scripts/reference` writes, one module each."""
