"""The specs of jobs: what users write in TOML or JSON, validated before anything is sent. Start at `jobs`."""
