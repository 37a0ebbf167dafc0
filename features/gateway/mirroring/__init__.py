"""The gateway's copy of the leader's state: `feed` watches for changes, and `mirror` applies them."""
