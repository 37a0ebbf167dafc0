"""The commands that report on efficiency, shares and priorities."""
