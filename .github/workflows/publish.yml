# Publishes the tagged commit on PyPI and as a GitHub release. See docs/internals/releasing.md.
name: publish

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: The tag is the version, and the changes have a section for it
        run: |
          version=$(python3 -c 'import runpy; print(runpy.run_path("mesos_actor/_version.py")["__version__"])')
          [ "$GITHUB_REF_NAME" = "v$version" ] || { echo "::error::the tag is $GITHUB_REF_NAME, the version $version"; exit 1; }
          awk -v version="$version" '/^## / {inside = $2 == version && !/unreleased/; next} inside' CHANGELOG.md >notes.md
          [ -s notes.md ] || { echo "::error::CHANGELOG.md has no released section $version"; exit 1; }
      - uses: actions/upload-artifact@v4
        with:
          name: notes
          path: notes.md

  test:
    needs: version
    uses: ./.github/workflows/test.yml

  python:
    needs: version
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: pipx run uv build --python 3.15
      - run: pipx run twine check --strict dist/*
      - uses: actions/upload-artifact@v4
        with:
          name: python
          path: dist/

  # The package has its own Python, so one that is built on the oldest supported Debian runs on the later ones too.
  debian:
    needs: version
    runs-on: ubuntu-latest
    timeout-minutes: 20
    container: debian:bookworm
    steps:
      - run: apt-get update -q && apt-get install -y -q --no-install-recommends ca-certificates git pipx
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: pipx run uv python install 3.15
      - run: PATH=$HOME/.local/bin:$PATH scripts/release/deb
      - uses: actions/upload-artifact@v4
        with:
          name: debian
          path: dist/

  # Trusted publishing: PyPI accepts this job's identity, so no token is stored. It runs none of the project's code.
  pypi:
    needs: [test, python, debian]
    runs-on: ubuntu-latest
    timeout-minutes: 10
    environment: pypi
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: python
          path: dist/
      - uses: pypa/gh-action-pypi-publish@release/v1

  github:
    needs: pypi
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          merge-multiple: true
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file notes.md ./*.whl ./*.tar.gz ./*.deb
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
