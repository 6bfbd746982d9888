"""The manual's commands and examples, as a reader runs them."""
