"""The machines and clusters on which the tests follow the manual."""
