"""What the releases stored and offered, held against this tree."""
