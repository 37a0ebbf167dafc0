"""Packs and uploads the local files that a job needs: its workdir, its `uris` and its Python requirements."""
