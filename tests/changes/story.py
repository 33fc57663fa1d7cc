"""A trial with steps and checks of its own."""

from collections.abc import Callable

from room import Room

Story = Callable[[Room], None]
STORIES: dict[str, Story] = {}


def story(steps: Story) -> Story:
    STORIES[steps.__name__.replace("_", "-")] = steps
    return steps
