"""A breadth-first search through all states of a small system."""

from collections import deque


def visit_all(first, successors):
    """Return how many states can be reached. successors: checks a state, and yields each event with the next state.

    An error gets a note with the shortest sequence of events that leads to the state in which it was raised.
    """
    reached_by, waiting = {first: None}, deque([first])
    while waiting:
        state = waiting.popleft()
        try:
            for event, after in successors(state):
                if after not in reached_by:
                    reached_by[after] = state, event
                    waiting.append(after)
        except Exception as error:
            error.add_note("\n".join(["after these events:", *map(str, _path_to(state, reached_by))]))
            raise
    return len(reached_by)


def _path_to(state, reached_by):
    events = deque()
    while reached_by[state] is not None:
        state, event = reached_by[state]
        events.appendleft(event)
    return events
