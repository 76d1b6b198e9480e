"""A pipeline applies the same file at both sites, and the standby is first."""

from random import Random

from .reports import expect_alarms


def apply_at_both_sites(experiment, mirror):
    """Gives most tenants a topic that the mirror cannot copy, and half of those a record."""
    chosen = {}
    for tenant in experiment.moved:
        name = tenant.name(f"both{tenant.step_number}")
        chosen[name] = Random(name).choice(["absent", "empty", "written"])
    mirror.namesakes = {name for name, state in chosen.items() if state != "absent"}
    mirror.lacking = {name for name, state in chosen.items() if state == "written"}
    if not mirror.namesakes:
        return
    file = experiment.new_folder("pipeline") / "topics.toml"
    file.write_text("".join(f'[[topic]]\nname = "{name}"\n' for name in mirror.namesakes))
    for site in (mirror.standby, mirror.source):
        site.admin.run(f"apply -f {file} --non-destructive -y")
    for name in mirror.lacking:
        mirror.source.call("ProduceRecords", topic=name, records=[{"value": b"0.0"}])
    mirror.verify()
    expect_alarms(experiment, mirror, mirror.lacking)
