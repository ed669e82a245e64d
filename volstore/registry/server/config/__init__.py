"""What a server makes of its configuration: its keys, its certificates, and the options of its parts."""
