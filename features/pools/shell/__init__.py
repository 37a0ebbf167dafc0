"""The port that calls providers, and one module for each provider."""
