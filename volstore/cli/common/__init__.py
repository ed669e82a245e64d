"""What the commands share: arguments, contexts and output."""
