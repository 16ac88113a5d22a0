"""What the operating system provides: environment variables, private files and listening sockets.

Imports nothing else of the SDK.
"""
