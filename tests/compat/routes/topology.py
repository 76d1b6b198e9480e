"""One route of each kind, for the tests that suspend, adopt or move them all."""

from .brokers import Broker, User, dead_letters_to


class Topology:
    """Four routes, which all end in the queue `NAME.out`:

    the queue `NAME.in` dead-letters to the exchange `NAME.front`, whose alternate is
    `NAME.middle`, which is bound to `NAME.back`, which is bound to the queue.
    """

    def __init__(self, name: str) -> None:
        self.source = f"{name}.in"
        self.front = f"{name}.front"
        self.middle = f"{name}.middle"
        self.back = f"{name}.back"
        self.sink = f"{name}.out"
        self.route_sources = [self.source, self.front, self.middle, self.back]

    def declare(self, user: User) -> None:
        channel = user.amqp
        channel.exchange_declare(self.back, "fanout", durable=True)
        channel.exchange_declare(self.middle, "fanout", durable=True)
        alternate = {"alternate-exchange": self.middle}
        channel.exchange_declare(self.front, durable=True, arguments=alternate)
        channel.queue_declare(self.sink, durable=True)
        channel.queue_declare(self.source, durable=True, arguments=dead_letters_to(self.front))
        channel.exchange_bind(self.back, self.middle)
        channel.queue_bind(self.sink, self.back)

    def listed(self, broker: Broker, field: str) -> list[object]:
        """Returns a field of `route list` for each route, from the first to the last."""
        routes = {route["source"]: route for route in broker.routes()}
        return [routes[source][field] for source in self.route_sources if source in routes]

    def send(self, broker: Broker, body: str) -> bool:
        """Sends a dead letter along all routes. Returns false if it is set aside."""
        assert broker.admin.publish("", self.source, body)
        broker.reject(self.source)
        is_set_aside = broker.count_set_aside(self.source) > 0
        assert (body in broker.values(self.sink)) != is_set_aside, broker.progress(self.source)
        return not is_set_aside

    def check_belongs_to(self, broker: Broker, user: User) -> None:
        """Checks that the routes work, and that they stop when the user loses its ACLs."""
        users = self.listed(broker, "user")
        assert users == [user.name] * 4, users
        assert self.send(broker, "allowed")
        broker.admin.run(f"acl revoke {user.name} --all -y")
        assert self.listed(broker, "suspended") == [True] * 4
        assert broker.admin.is_nacked(self.back, "", "revoked")
        assert not self.send(broker, "revoked")
