# `.venv/bin/pre-commit install` runs these before each commit. They use the pinned tools of .venv, as CI does.
repos:
  - repo: local
    hooks:
      - id: lint
        name: make lint
        entry: make lint
        language: system
        files: (\.py|^pyproject\.toml)$
        pass_filenames: false
      - id: types
        name: make types
        entry: make types
        language: system
        files: (\.py|^pyproject\.toml)$
        pass_filenames: false
