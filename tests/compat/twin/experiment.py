"""Runs many histories on one source and one twin, so that they share the brokers and the moves."""

import re
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count

import pytest
from tiering.stores import Directory

from . import identities, script
from .differences import Difference, compare
from .sites import Site
from .tenants import Tenant

THREADS = 12
DEFAULTS = {
    "remote.storage.enable": "true",
    "retention.ms": "2592000000",
    "max.message.bytes": "3000000",
}


def in_parallel(action, *arguments):
    with ThreadPoolExecutor(THREADS) as pool:
        return list(pool.map(action, *arguments))


class Experiment(ExitStack):
    """`moved` are the tenants of `site`, which changes with a move. `twins` never move."""

    def __init__(self, folder, binary):
        super().__init__()
        self.folder = folder
        self._binary = binary
        self._numbers = count()
        self._differences = []
        # The `Separation` that the last promotion or failover began.
        self.separation = None
        # The clients that stayed at a former site. Their observations are saved, but not compared.
        self.strays = []
        # The report of the last restore, promotion or failover.
        self.last_report = None

    def start(self, seeds):
        self.site, self.twin_site = in_parallel(self.new_site, [None, None])
        for site in (self.site, self.twin_site):
            site.set_defaults(DEFAULTS)
            site.registry("PUT", "/config", {"compatibility": "FULL"})
            site.call("SetQuotas", quotas=[{"key": "consumer_byte_rate", "value": 10**9}])
        self.site.mirror(self.twin_site, "--topics no-such-topic")
        self.moved = [Tenant(seed, self.site) for seed in seeds]
        self.twins = [Tenant(seed, self.twin_site) for seed in seeds]
        self.play("opening", script.OPENING, may_fail=False)

    def new_folder(self, name):
        folder = self.folder / f"{name}{next(self._numbers)}"
        folder.mkdir()
        return folder

    def new_site(self, store=None):
        store = store or self.enter_context(Directory(self.new_folder("store")))
        return self.enter_context(Site(self.new_folder("site"), self._binary, store))

    def restore(self, lost, flags=""):
        """Kills a site, and returns a new one that is restored from its store."""
        cluster = lost.call("DescribeCluster").cluster_id
        lost.kill()
        site = self.new_site(lost.store)
        shutil.copytree(lost.folder / "sources", site.folder / "sources", dirs_exist_ok=True)
        done = site.admin.query(f"cluster restore --cluster {cluster} --take-over {flags} -y")
        self.last_report = done["report"]
        return site

    def switch_to(self, site):
        self.site.kill()
        self.redirect_clients(site)

    def redirect_clients(self, site):
        self.site = site
        for tenant in self.moved:
            tenant.site = site
            tenant.leases.clear()

    def play(self, phase, steps, may_fail=True):
        self._on_both_sides(lambda tenant: script.play(tenant, phase, steps, may_fail))

    def play_random(self, phase, length):
        self._on_both_sides(lambda tenant: script.play(tenant, phase, script.draw(tenant, length)))

    def move(self, path):
        path.prepare(self)
        collect = partial(identities.collect, moved_ms=time.time() * 1000)
        before = in_parallel(collect, self.moved)
        mirrors = self._mirrors()
        path.move(self)
        in_parallel(path.adjust_twin, self.twins)
        for tenant in self.moved + self.twins:
            tenant.exempt |= path.exempt
        after = in_parallel(collect, self.moved)
        for tenant, old, new in zip(self.moved, before, after, strict=True):
            changes = compare(tenant.seed, old, identities.restrict(new, old))
            self._differences += [change for change in changes if path.keeps(change.label)]
        if path.keeps("mirrors"):
            self.expect(self.moved[0], "mirrors", "names", mirrors, self._mirrors())
        self.play("arrival", script.ARRIVAL)

    def run_for(self, tenant, line):
        """Runs a command that moves one tenant. A failure does not stop the other histories."""
        done = self.site.admin.run(line, check=False)
        self.expect(
            tenant, "records", line, "success", done.stderr if done.returncode else "success"
        )

    def expect(self, tenant, label, subject, expected, actual):
        if expected != actual:
            self._differences.append(Difference(tenant.seed, label, subject, expected, actual))

    def owner_of(self, text):
        """Returns the tenant that `text` names, or else the first one."""
        named = (tenant for tenant in self.moved if re.search(rf"\b{tenant.prefix}", text))
        return next(named, self.moved[0])

    def report(self, label, subject, text):
        """Records a fault that the twin cannot show."""
        difference = Difference(self.owner_of(text).seed, label, subject, None, text)
        if difference not in self._differences:
            self._differences.append(difference)

    def differences(self):
        found = list(self._differences)
        for twin, moved in zip(self.twins, self.moved, strict=True):
            found += compare(twin.seed, twin.observations, moved.observations)
        return sorted(found, key=lambda difference: difference.seed)

    @contextmanager
    def comparing(self):
        """Fails if the block finds differences. Prints them all, even if a command has failed."""
        try:
            yield
        finally:
            found = self.differences()
            print(*found, f"all observations: {self._save_observations()}", sep="\n")
        if found:
            seeds = sorted({difference.seed for difference in found})
            pytest.fail(f"{len(found)} differences in seeds {seeds}", pytrace=False)

    def _save_observations(self):
        file = self.folder / "observations.txt"
        with file.open("w") as output:
            for tenant in self.moved + self.strays:
                for (label, subject), value in tenant.observations.items():
                    print(f"seed {tenant.seed} [{label}] {subject} = {value!r}", file=output)
        return file

    def _on_both_sides(self, action):
        in_parallel(action, sorted(self.moved + self.twins, key=lambda tenant: tenant.seed))

    def _mirrors(self):
        return [mirror["name"] for mirror in self.site.admin.query("mirror list")]
