"""The trials that are no rows of the table. The longest come first."""

from importlib import import_module

from story import STORIES

for module in ("neighbour", "watchdog", "tutorial", "clusters", "failures"):
    import_module(f"stories.{module}")

__all__ = ["STORIES"]
