"""Fairness: no caller takes the server's memory or time from the others."""
