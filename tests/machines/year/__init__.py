"""An owner's year: overlapping faults and upkeep on three guests, under five laws. See ../README.md."""
