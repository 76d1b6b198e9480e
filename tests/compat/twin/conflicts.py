"""A user and a subject that both sites change while they are apart.

A rejoin merges these changes, so a twin cannot predict the result. Instead, removed access must not
return, other access must stay, and each schema id must keep its schema.
"""

import json
from contextlib import suppress
from itertools import count
from random import Random

from .sites import Refused

CONTESTED = "contested"


class Conflict:
    def __init__(self, tenant):
        self._tenant = tenant
        self._name = tenant.name(f"{CONTESTED}{tenant.step_number}")
        self._rng = Random(self._name)
        self._numbers = count()
        self._tokens = {}
        self._passwords = {}
        self._schemas = []
        self._granted = set()
        self._removed = set()
        self._changes = []
        site = tenant.site
        site.call("CreateUser", name=self._name)
        for action in [self._set_password, *[self._add_token, self._grant, self._register] * 2]:
            action(site)
        self._copied = self._access(site)

    def change_former(self):
        self._change("former")

    def change_active(self, experiment):
        arrived = self._access(self._tenant.site)
        experiment.expect(self._tenant, "users", f"access of {self._name}", self._copied, arrived)
        self._change("active")

    def check(self, experiment, site, when):
        def expect(label, subject, expected, actual):
            subject = f"{subject} of {self._name} {when} ({', '.join(self._changes)})"
            experiment.expect(self._tenant, label, subject, expected, actual)

        access = self._access(site)
        expect("users", "revived access", set(), access & self._removed)
        if "user" not in self._removed:
            # If both sites have changed the password, the active site's is the last one.
            due = (self._copied | self._granted) - self._removed - set(list(self._passwords)[:-1])
            expect("users", "lost access", set(), due - access)
        found = [(number, _field_of(site, number)) for number, _ in self._schemas]
        expect("schemas/ids", "schemas", self._schemas, found)

    def _change(self, where):
        site = self._tenant.site
        weights = {
            self._register: 6,
            self._add_token: 2,
            self._delete_token: 3,
            self._grant: 2,
            self._revoke: 3,
            self._set_password: 2,
            self._delete_user: 1,
        }
        before = self._access(site)
        for action in self._rng.choices(list(weights), weights.values(), k=3):
            # An earlier change may have deleted the user or the token.
            with suppress(Refused):
                action(site)
                self._changes.append(where + action.__name__)
        after = self._access(site)
        self._granted |= after - before
        self._removed |= before - after

    def _access(self, site):
        """Returns the names of the grants, and of the credentials that work."""
        acls = site.call("ListAcls", filter={"principal": f"User:{self._name}"}).acls
        found = {acl.name for acl in acls}
        if any(user.name == self._name for user in site.call("ListUsers").users):
            found.add("user")
        for name, token in self._tokens.items():
            with suppress(Refused):
                site.call("WhoAmI", token=token.secret)
                found.add(name)
        for name, password in self._passwords.items():
            response = site.registry("GET", "/schemas/types", login=(self._name, password))
            if isinstance(response, list):
                found.add(name)
        return found

    def _register(self, site):
        field = {"name": f"f{next(self._numbers)}", "type": "int", "default": 0}
        schema = {"type": "record", "name": self._name.replace("-", "_"), "fields": [field]}
        path = f"/subjects/{self._name}/versions"
        response = site.registry("POST", path, {"schema": json.dumps(schema)})
        self._schemas.append((response["id"], f"{schema['name']}.{field['name']}"))

    def _add_token(self, site):
        self._tokens[f"token{next(self._numbers)}"] = site.call("CreateToken", user=self._name)

    def _delete_token(self, site):
        site.call("DeleteToken", id=self._rng.choice(list(self._tokens.values())).token.id)

    def _grant(self, site):
        acl = {
            "principal": f"User:{self._name}",
            "resource_type": "ACL_RESOURCE_TYPE_TOPIC",
            "name": f"grant{next(self._numbers)}",
            "pattern_type": "ACL_PATTERN_TYPE_LITERAL",
            "host": "*",
            "operation": "ACL_OPERATION_READ",
            "permission": "ACL_PERMISSION_ALLOW",
        }
        site.call("CreateAcls", acls=[acl])

    def _revoke(self, site):
        name = self._rng.choice(sorted(each for each in self._copied if each.startswith("grant")))
        site.call("DeleteAcls", filters=[{"principal": f"User:{self._name}", "name": name}])

    def _set_password(self, site):
        name = f"password{next(self._numbers)}"
        password = f"{name} of {self._name}"
        site.call("SetPassword", name=self._name, password=password)
        self._passwords[name] = password

    def _delete_user(self, site):
        site.call("DeleteUser", name=self._name)


def _field_of(site, schema_id):
    response = site.registry("GET", f"/schemas/ids/{schema_id}")
    if isinstance(response, int):
        return response
    schema = json.loads(response["schema"])
    return f"{schema['name']}.{schema['fields'][0]['name']}"
