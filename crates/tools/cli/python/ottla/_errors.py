"""The package's exceptions."""


class Error(Exception):
    """An operation on a broker or cluster failed."""


class StartError(Error):
    """A node did not start. The message includes the broker's own; `log` is the log of the failed attempt."""

    def __init__(self, message: str, log: str = "") -> None:
        super().__init__(message)
        self.log = log
