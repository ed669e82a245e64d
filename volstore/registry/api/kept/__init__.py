"""The API of kept volumes: those that were deregistered or are in the bin, and the ways to bring them back."""
