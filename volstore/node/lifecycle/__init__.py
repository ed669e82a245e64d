"""A volume's life besides its mounts: controller calls that make, copy and delete it, its growth, and its usage."""
