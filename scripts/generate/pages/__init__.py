"""The larger pages that `scripts/generate/reference` writes, one module each."""
