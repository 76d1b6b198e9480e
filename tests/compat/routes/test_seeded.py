"""Random changes to users, ACLs and routes, and moves to a new cluster, against a model.

After each step, the administrator publishes each key to each exchange, and rejects a message with
each key in each queue that has a dead-letter target. Exactly the queues that the model names must
get them. A publish that misses a queue must be nacked, and such a dead letter must wait.
The test uses no `route` command, so it also runs against releases without one.
`ROUTE_SEEDS=100..200` runs other seeds.
"""

import os
import random
from collections import Counter
from itertools import product

import pytest
from harness.amqp import get
from pika.exceptions import NackError

from .brokers import DENIED
from .model import ADMIN, EVERYONE, Model, Route, Rule, is_exchange

pytestmark = pytest.mark.tidelog_only

FIRST, END = map(int, os.environ.get("ROUTE_SEEDS", "1..3").split(".."))
STEPS = 20
USERS = ["ada", "bob", "eve"]
KEYS = ["red", "blue"]
# Only the sources have dead-letter targets, and routes lead only to the sinks.
SOURCES = ["in.a1", "in.b1"]
SINKS = ["out.a1", "out.a2", "out.b1"]
EXCHANGES_MAX = 4


def plain(resource):
    return resource.removeprefix("exchange.")


def flags(rule):
    prefix = " --prefix" if rule.is_prefix else ""
    return f"'{rule.user}' --operation {rule.operation} --topic '{rule.name}'{prefix}"


class Scenario:
    def __init__(self, seed, new_broker):
        self.random = random.Random(seed)
        self.new_broker = new_broker
        self.broker = new_broker()
        self.model = Model()
        # An exchange leads only to earlier ones, so there are no cycles.
        self.exchanges = ["exchange.x0"]
        self.expected = {sink: Counter() for sink in SINKS}
        # The sources that were imported before a sink. For a minute, the broker sets their
        # unroutable dead letters aside, because the sink's bindings may still be on their way.
        self.imported_early = set()
        self.run("exchange create x0")
        for queue in SOURCES + SINKS:
            self.run(f"queue create {queue} --no-dead-letter-queue")

    def play(self):
        opening = [self.bind, self.add_alternate, self.bind, self.redirect, self.redirect]
        weights = {
            self.grant: 2,
            self.deny: 2,
            self.revoke: 4,
            self.delete_or_create_user: 2,
            self.repair: 4,
            self.bind: 4,
            self.bind_again: 2,
            self.add_alternate: 1,
            self.redirect: 2,
        }
        steps = self.random.choices(list(weights), list(weights.values()), k=STEPS)
        for move in (self.move_with_files, self.move_with_backups):
            # The revocation makes it likely that a suspended route is among those that move.
            position = self.random.randrange(STEPS - 2)
            steps[position:position] = [self.revoke, move]
        for number, step in enumerate(opening + steps):
            print(f"step {number}: {step.__name__}")
            step()
            self.check(number)

    def grant(self):
        route = self.draw_route()
        self.add_rule(self.draw_rule(route.user, *self.random.choice(route.rights())))

    def deny(self):
        route = self.draw_route()
        rule = self.draw_rule(route.user, *self.random.choice(route.rights()))
        self.add_rule(rule._replace(is_denial=True))

    def revoke(self):
        """Removes one or all of the rules that decide on a right of a route."""
        route = self.draw_route()
        rules = self.model.covering(route.user, *self.random.choice(route.rights()))
        self.random.shuffle(rules)
        for rule in rules[: self.random.choice([1, len(rules)])]:
            self.remove_rule(rule)

    def delete_or_create_user(self):
        user = self.random.choice(USERS)
        if user in self.model.users:
            self.run(f"user delete {user}")
            self.model.delete_user(user)
        else:
            self.permit(user, [])

    def repair(self):
        if suspended := [route for route in self.model.routes() if not self.model.works(route)]:
            route = self.random.choice(suspended)
            self.permit(route.user, route.rights())

    def bind(self):
        index = self.random.randrange(len(self.exchanges))
        destination = self.random.choice(SINKS + self.exchanges[:index])
        self.declare_binding(self.exchanges[index], destination, self.random.choice(KEYS))

    def bind_again(self):
        self.declare_binding(*self.random.choice(list(self.model.bindings)))

    def declare_binding(self, source, destination, key):
        route = Route(self.random.choice(USERS), source, destination)
        flag = "--to-exchange" if is_exchange(destination) else "--queue"
        line = f"exchange bind {plain(source)} {flag} {plain(destination)} --key {key}"
        if route.user in self.model.users and not self.model.works(route):
            assert self.broker.log_in(route.user).exit_code(line) == DENIED
        self.permit(route.user, route.rights())
        self.run(line, route.user)
        self.model.bind(route, key)

    def add_alternate(self):
        if len(self.exchanges) == EXCHANGES_MAX:
            return
        source = f"exchange.x{len(self.exchanges)}"
        route = Route(self.random.choice(USERS), source, self.random.choice(self.exchanges))
        self.permit(route.user, [*route.rights(), ("create", source)])
        line = f"exchange create {plain(source)} --alternate {plain(route.destination)}"
        self.run(line, route.user)
        self.exchanges.append(source)
        self.model.alternates[source] = route

    def redirect(self):
        """Gives a queue another dead-letter target."""
        source = self.random.choice(SOURCES)
        old = self.model.dead_letters.get(source)
        targets = self.random.choice([SINKS, self.exchanges])
        target = self.random.choice([new for new in targets if not old or new != old.destination])
        route = Route(self.random.choice(USERS), source, target)
        self.permit(route.user, [*route.rights(), ("alter-configs", source)])
        setting = "dead_letter_exchange" if is_exchange(target) else "dead_letter_queue"
        self.run(f"queue config {source} --set {setting}={plain(target)}", route.user)
        self.model.dead_letters[source] = route
        self.imported_early.discard(source)

    def move_with_files(self):
        files = self.broker.folder / "files"
        self.run(f"cluster export {files}")
        self.replace_broker()
        self.run(f"apply -f {files}")
        self.imported_early = set()
        self.expected = {sink: Counter() for sink in SINKS}

    def move_with_backups(self):
        # A backup has only the exchanges that lead to its queue. No record has this key.
        for exchange in self.exchanges:
            self.run(f"exchange bind {plain(exchange)} --queue {SINKS[0]} --key unused")
        folder = self.broker.folder
        queues = self.random.sample(SOURCES + SINKS, len(SOURCES + SINKS))
        self.run(f"topic export {' '.join(queues)} --to {folder}/backups/")
        self.run(f"cluster export {folder}/files")
        self.replace_broker()
        lines = [f"topic import {folder}/backups/{queue}.backup.jsonl" for queue in queues]
        self.imported_early = set(SOURCES) & set(queues[: max(map(queues.index, SINKS))])
        # The users and their ACLs arrive before, between or after their routes.
        access = [
            f"-f {file}"
            for file in sorted(folder.glob("files/*.toml"))
            if "[[user]]" in file.read_text() or "[[acl]]" in file.read_text()
        ]
        if access:
            lines.insert(self.random.randint(0, len(lines)), f"apply {' '.join(access)}")
        for line in lines:
            self.run(line)

    def check(self, step):
        admin = self.broker.admin
        for exchange, key in product(self.exchanges, KEYS):
            body = f"step {step}: {key} to {exchange}"
            outcome = self.model.publish(exchange, key)
            expected = "confirmed" if outcome.queues else "returned"
            try:
                result = "confirmed" if admin.publish(plain(exchange), key, body) else "returned"
            except NackError:
                result = "nacked"
            self.add_expected(body, outcome.queues)
            if result != ("nacked" if outcome.is_blocked else expected):
                self.check_sinks()
                pytest.fail(f"{body}: wrongly {result}")
        for source in self.model.dead_letters:
            self.check_dead_letters(step, source)
        self.check_sinks()

    def check_dead_letters(self, step, source):
        admin = self.broker.admin
        # This exchange puts messages with any routing key into the queue.
        admin.amqp.exchange_declare(source, "fanout", durable=True)
        admin.amqp.queue_bind(source, source)
        waiting = unroutable = 0
        for key in KEYS:
            body = f"step {step}: {key} from {source}"
            assert admin.publish(source, key, body)
            admin.amqp.basic_reject(get(admin.amqp, source).tag, requeue=False)
            queues, is_set_aside = self.model.dead_letter(source, key)
            self.add_expected(body, queues)
            waiting += is_set_aside
            unroutable += not queues and not is_set_aside
        set_aside = self.broker.count_set_aside(source)
        self.check_sinks()
        most = waiting + (unroutable if source in self.imported_early else 0)
        assert waiting <= set_aside <= most, f"the records that {source} has set aside"
        if set_aside:
            # The broker retries them on a timer, which would race with the next step.
            end = {"bound": "OFFSET_BOUND_LATEST"}
            admin.call("Queue", "SeekQueue", queue={"name": source}, to=end)

    def check_sinks(self):
        found = {sink: Counter(self.broker.values(sink)) for sink in SINKS}
        suspended = [route for route in self.model.routes() if not self.model.works(route)]
        for sink in SINKS:
            leaked = list(found[sink] - self.expected[sink])
            assert not leaked, f"{sink} got {leaked} by no allowed route; suspended: {suspended}"
        for sink in SINKS:
            missing = list(self.expected[sink] - found[sink])
            assert not missing, f"{sink} lacks {missing}; suspended: {suspended}"

    def add_expected(self, body, queues):
        for queue in queues:
            self.expected[queue][body] += 1

    def permit(self, user, rights):
        """Creates the user, lifts denials and adds grants, as far as the rights need it."""
        if user not in self.model.users:
            self.run(f"user create {user} --no-password")
            self.model.users.add(user)
        for right in rights:
            for denial in self.model.denials(user, *right):
                self.remove_rule(denial)
            if not self.model.allows(user, *right):
                self.add_rule(self.draw_rule(user, *right))

    def draw_route(self):
        """Draws a route. No ACL affects the administrator, so an inherited one gets another user."""
        route = self.random.choice(self.model.routes())
        return route._replace(user=self.random.choice(USERS)) if route.user == ADMIN else route

    def draw_rule(self, user, operation, resource):
        """Draws one of the grants that cover this right."""
        patterns = [(resource, False), (resource[:-1], True), (resource[:2], True), ("*", False)]
        return Rule(
            self.random.choices([user, EVERYONE], [3, 1])[0],
            self.random.choices([operation, "all"], [4, 1])[0],
            *self.random.choices(patterns, [10, 4, 2, 1])[0],
        )

    def add_rule(self, rule):
        self.run(f"acl {'deny' if rule.is_denial else 'grant'} {flags(rule)}")
        self.model.rules.add(rule)

    def remove_rule(self, rule):
        self.run(f"acl revoke {flags(rule)}{' --deny' if rule.is_denial else ''}")
        self.model.rules.remove(rule)

    def replace_broker(self):
        self.broker.pika.close()
        self.broker.brokers[1].kill()
        self.broker = self.new_broker()

    def run(self, line, user=None):
        print(f"  {user or 'admin'}: tidelog {line}")
        (self.broker.log_in(user) if user else self.broker.admin).run(f"{line} -y")


@pytest.mark.parametrize("seed", range(FIRST, END))
def test_records_take_exactly_the_routes_whose_users_may_move_them(new_broker, caplog, seed):
    # pika logs each returned message, which would bury the steps in a failure's output.
    caplog.set_level("CRITICAL", "pika")
    Scenario(seed, new_broker).play()
