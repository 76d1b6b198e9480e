"""Predicts where a record goes, from the manual's rules for ACLs and routes.

Queues and exchanges have the names that ACLs use, so an exchange is `exchange.NAME`.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

EVERYONE = "*"
ADMIN = "admin"


def is_exchange(resource: str) -> bool:
    return resource.startswith("exchange.")


class Rule(NamedTuple):
    user: str
    operation: str
    name: str
    is_prefix: bool = False
    is_denial: bool = False

    def covers(self, user: str, operation: str, resource: str) -> bool:
        matches = resource.startswith(self.name) if self.is_prefix else self.name in (resource, "*")
        return matches and self.user in (user, EVERYONE) and self.operation in (operation, "all")


class Route(NamedTuple):
    user: str
    source: str
    destination: str

    def rights(self) -> list[tuple[str, str]]:
        return [("read", self.source), ("write", self.destination)]


@dataclass
class Outcome:
    queues: set[str] = field(default_factory=set)
    # Whether a missing right kept the record from one of its queues.
    is_blocked: bool = False


class Model:
    def __init__(self) -> None:
        self.users: set[str] = set()
        self.rules: set[Rule] = set()
        # By source, destination and routing key.
        self.bindings: dict[tuple[str, str, str], Route] = {}
        # By source.
        self.alternates: dict[str, Route] = {}
        self.dead_letters: dict[str, Route] = {}

    def routes(self) -> list[Route]:
        return [*self.bindings.values(), *self.alternates.values(), *self.dead_letters.values()]

    def covering(self, user: str, operation: str, resource: str) -> list[Rule]:
        return sorted(rule for rule in self.rules if rule.covers(user, operation, resource))

    def denials(self, user: str, operation: str, resource: str) -> list[Rule]:
        rules = self.covering(user, operation, resource)
        return [rule for rule in rules if rule.is_denial and user != ADMIN]

    def allows(self, user: str, operation: str, resource: str) -> bool:
        right = (user, operation, resource)
        is_granted = user in self.users and bool(self.covering(*right))
        return user == ADMIN or (is_granted and not self.denials(*right))

    def works(self, route: Route) -> bool:
        return all(self.allows(route.user, *right) for right in route.rights())

    def delete_user(self, user: str) -> None:
        """Deletes a user as the administrator, who inherits the routes that work."""
        self._hand_over(self.bindings, user)
        self._hand_over(self.alternates, user)
        self._hand_over(self.dead_letters, user)
        self.users.remove(user)
        self.rules = {rule for rule in self.rules if rule.user != user}

    def bind(self, route: Route, key: str) -> None:
        binding = (route.source, route.destination, key)
        if binding not in self.bindings or not self.works(self.bindings[binding]):
            self.bindings[binding] = route

    def publish(self, resource: str, key: str) -> Outcome:
        """Follows a record through direct exchanges, which must not form a cycle."""
        reached = self._follow(resource, key, self.works)
        return Outcome(reached, reached != self._follow(resource, key, lambda _: True))

    def dead_letter(self, queue: str, key: str) -> tuple[set[str], bool]:
        """Returns the queues that get a dead letter, and whether the record is set aside."""
        route = self.dead_letters[queue]
        if not self.works(route):
            return set(), True
        outcome = self.publish(route.destination, key)
        # A binding lets a publisher write to its queue, unless that publisher is denied.
        denied = {final for final in outcome.queues if self.denials(route.user, "write", final)}
        return outcome.queues - denied, bool(denied) or outcome.is_blocked

    def _follow(self, resource: str, key: str, is_open: Callable[[Route], bool]) -> set[str]:
        if not is_exchange(resource):
            return {resource}
        routes = [
            route
            for (source, _, bound_key), route in self.bindings.items()
            if (source, bound_key) == (resource, key)
        ]
        if resource in self.alternates and not routes:
            routes.append(self.alternates[resource])
        further = (
            self._follow(route.destination, key, is_open) for route in filter(is_open, routes)
        )
        return set().union(*further)

    def _hand_over[Key](self, routes: dict[Key, Route], user: str) -> None:
        for key, route in routes.items():
            if route.user == user and self.works(route):
                routes[key] = route._replace(user=ADMIN)
