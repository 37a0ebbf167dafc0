# Quick checks before each commit: `pipx run pre-commit install`. They use the environment of scripts/test, and so its
# versions of the tools. actionlint is not a Python package: have it on the PATH when you change a workflow.
repos:
  - repo: local
    hooks:
      - id: ruff-check
        name: ruff check
        entry: scripts/tool ruff check --fix --force-exclude
        language: system
        files: \.py$
        require_serial: true
      - id: ruff-format
        name: ruff format
        entry: scripts/tool ruff format --force-exclude
        language: system
        files: \.py$
        require_serial: true
      - id: mypy
        name: mypy
        entry: scripts/tool mypy mesos_actor examples benchmarks
        language: system
        files: \.py$
        pass_filenames: false
      - id: reference
        name: generated pages
        entry: scripts/tool python scripts/generate/reference
        language: system
        files: \.py$|^scripts/generate/reference$|^docs/reference/
        pass_filenames: false
      - id: actionlint
        name: actionlint
        entry: actionlint
        language: system
        files: ^\.github/workflows/
