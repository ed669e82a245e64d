"""Tells the owner of problems and failovers, through a webhook or a program."""
