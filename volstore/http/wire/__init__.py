"""Converts between bytes on a connection and requests and answers, with a fast parser and with aiohttp's."""
