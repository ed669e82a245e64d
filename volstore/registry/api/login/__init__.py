"""Logins: verifies tokens of identity providers, and finds the roles and policies that their claims give."""
