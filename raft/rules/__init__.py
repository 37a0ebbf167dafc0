"""The rules by which the registry (`registry_state`) checks and applies commands. They are pure, so all masters decide
alike.
"""
