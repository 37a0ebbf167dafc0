"""The rules by which `registry_state` checks and applies commands. They are pure, so all masters decide alike."""
