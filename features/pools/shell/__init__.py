"""The master's port that calls the providers of pool hosts, and one module for each provider."""
