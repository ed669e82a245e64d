"""The problems of replicated volumes and of the hosts that have their copies."""
