"""What the command line, `volstore run`, `volstore setup` and the plugins share: arguments, contexts and output."""
