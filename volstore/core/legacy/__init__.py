"""What only old logs need. Only the decoder (codec.py) imports it."""
