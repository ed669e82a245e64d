"""The game day: the manual's drills on one cluster, and then a restore of its latest registry backup."""
