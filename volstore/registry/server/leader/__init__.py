"""The duties that only the leading server has, such as watching heartbeats and beginning fences."""
