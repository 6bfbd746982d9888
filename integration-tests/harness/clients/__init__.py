"""Drives the client programs and the browser, and sends hand-made requests."""
