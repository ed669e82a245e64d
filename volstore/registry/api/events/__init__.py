"""The event stream: the changes of each applied command."""
