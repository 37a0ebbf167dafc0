"""Runs the mail program of the operator on the leading master."""
