"""The parts from which `kengerkit.http` builds a request to a member: credentials, TLS, the session and its errors.

May import `exceptions`, `_system` and `_process`.
"""
