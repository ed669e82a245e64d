"""Says how a command tells the sample nodes of `agent --dev` from real nodes."""

NODE_PREFIX = "volstore-dev-sample-"
