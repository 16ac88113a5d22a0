"""Fits the SDK into the program's process: forks, signals, exits, logging, and servers such as gunicorn and uWSGI.

Only this package patches Python or a library, or inspects a stack. The README lists each change to the process.

Imports nothing else of the SDK.
"""
