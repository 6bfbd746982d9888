"""The documented procedures, some with a part that the operator skips. After each, every offset holds its acknowledged record."""

import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from harness.cluster import Cluster
from harness.tiered import remote, tiering
from harness.tiered.restore_sequence import records
from harness.tiered.restore_sequence.commands import OWN, Command, accepting, unknown
from harness.tiered.restore_sequence.plan import Step
from harness.tiered.restore_sequence.rehearsal import rehearse
from harness.tiered.restore_sequence.site import UNTIERED, Backup, Site
from harness.tiered.restore_sequence.stores import Location
from harness.tiered.restore_sequence.waits import await_expiry

# The former owner is gone, so this delay may end at any moment.
DELAY_SECONDS = 1
SHORT_DELAY = [f"--deletion-delay={DELAY_SECONDS}s"]


def run(site: Site, step: Step) -> None:
    print(step, flush=True)
    STEPS[step.name](site, **step.arguments)
    if not step.precedes_loss:
        site.await_uploads(0)
    elif not site.load:
        site.acknowledged |= records.write(site.topic, 0, (records.next_key() for _ in range(site.rng.choice([0, 2]))), 10)
    site.check_production()


def back_up(site: Site) -> None:
    backup = Backup(site.new_directory(), dict(site.acknowledged), site.acknowledged)
    for node in site.cluster.nodes:
        Command(node, "storage", "backup", "--to", backup.directory / f"backup-{node.id}").run()
    for node in site.cluster.nodes:
        node.pause()
    for node in site.cluster.nodes:
        shutil.copytree(node.data, backup.directory / f"snapshot-{node.id}")
    for node in site.cluster.nodes:
        node.resume()
    site.backups.append(backup)


def restart(site: Site) -> None:
    site.restart(site.cluster.nodes)


def restore(site: Site, short_delay: bool = False) -> None:
    options = SHORT_DELAY * short_delay
    with _returning_to_a_backup(site, short_delay) as backup:
        for node in site.cluster.nodes:
            command = Command(node, "storage", "restore", "--from", backup / f"backup-{node.id}", "--take-over-remote-storage", *options)
            if command.interrupt(site.rng, 0.3):
                shutil.rmtree(node.data, ignore_errors=True)
            command.run({} if site.has_catalog else accepting("store"))
            repeated = command.attempt()
            assert repeated.returncode and "not empty" in repeated.stderr, f"a repeated restore was not rejected: {repeated.stderr}"
        if len(site.cluster.nodes) > 1:
            _recover(site, options)


def roll_back(site: Site, skips_recovery: bool = False, short_delay: bool = False) -> None:
    with _returning_to_a_backup(site, short_delay or skips_recovery) as backup:
        for node in site.cluster.nodes:
            shutil.copytree(backup / f"snapshot-{node.id}", node.data)
        if not skips_recovery:
            _recover(site, SHORT_DELAY * short_delay)
    if skips_recovery:
        # With equal epochs, only the new history's segments expose the discarded one.
        site.await_uploads(0, 1)


def rebuild(site: Site) -> None:
    _restore_remotely(site, site.cluster)


def drill(site: Site, other_prefix: bool = False) -> None:
    with site.new_cluster(1, site.new_prefix() if other_prefix else site.location) as other:
        site.await_catalog()
        required = site.copied()
        _restore_remotely(site, other)
        site.check_restored(other, required)
        remote.moved(site.topic, other.nodes).delete()


def take_over(site: Site, other_prefix: bool = False, short_delay: bool = False, is_abrupt: bool = False) -> None:
    """With `is_abrupt`, the cluster is lost without waiting for its next catalog."""
    unknowns = []
    if site.needs_catalog or not is_abrupt:
        site.await_catalog()
    else:
        unknowns = ["catalog"] if site.has_catalog else ["catalog", "owner"]
    required = site.copied()
    site.lose_cluster()
    old, new = site.location, site.new_prefix() if other_prefix else site.location
    site.cluster = site.cleanup.enter_context(site.new_cluster(len(site.cluster.nodes), new))
    site.topic = remote.moved(site.topic, site.cluster.nodes)
    _restore_remotely(site, site.cluster, OWN, *SHORT_DELAY * short_delay, unknowns=unknowns)
    site.backups = []
    site.has_catalog = False
    site.location = new
    site.former_prefix = old.prefix if other_prefix else None
    if other_prefix:
        # A later restore reads only one prefix.
        old.copy_missing(new)
        _remove_unused(site, old, Command(site.cluster.nodes[0], "remote", "verify").run(site.verification_remedies()))
    if short_delay:
        await_expiry(site.cluster, time.time() + DELAY_SECONDS)
    site.continue_from(site.check_restored(site.cluster, required))


def move_store(site: Site, other_prefix: bool = False, skipped: str = "") -> None:
    """Moves to another prefix, or else to another store. `skipped` is one broker's "restart", or the second "copy"."""
    old, new = site.location, site.new_prefix() if other_prefix else replace(site.location, store=site.new_store())
    outdated = [site.rng.choice(site.cluster.nodes)] if skipped == "restart" else []

    def copy() -> None:
        old.copy_missing(new)
        if site.former_prefix is not None:
            replace(old, prefix=site.former_prefix).copy_missing(replace(new, prefix=site.former_prefix))

    def restart_and_copy() -> None:
        site.restart(outdated, if_stalled=copy)
        outdated.clear()
        copy()

    if site.needs_catalog or not site.has_catalog:
        site.await_catalog()
    copy()
    site.await_uploads(0)
    site.location = new
    site.cluster.settings |= new.settings()
    # A follower that falls behind its leader's local log needs a segment that only the old store may have.
    site.restart((node for node in site.cluster.nodes if node not in outdated), if_stalled=copy)
    if skipped != "copy":
        copy()
    remedies = dict(site.verification_remedies())
    if skipped:
        remedies[r"\.rsm-manifest"] = copy
    if outdated:
        remedies[f"broker( {outdated[0].id})? uses|{unknown('broker-(store|address)')}"] = restart_and_copy
    reported = Command(site.cluster.nodes[-1], "remote", "verify", location=new).run(remedies)
    if outdated:
        # The operator has not learned of the mistake, so the broker runs on until some later restart.
        site.await_uploads(0, 1)
    _remove_unused(site, old, reported)
    site.restart(outdated)


def disable_tiering(site: Site) -> None:
    """Gives up the second topic's remote records, and with them the backups that refer to those. A deletion delay keeps the objects."""
    if site.archive:
        remote.moved(site.archive, site.cluster.nodes).alter(UNTIERED)
        site.archive = None
        site.backups = []
        site.needs_catalog = True


STEPS: dict[str, Callable[..., None]] = {
    "back_up": back_up, "restart": restart, "restore": restore, "roll_back": roll_back, "rebuild": rebuild, "drill": drill,
    "take_over": take_over, "move_store": move_store, "disable_tiering": disable_tiering, "rehearse": rehearse,
}


@contextmanager
def _returning_to_a_backup(site: Site, ends_delay: bool) -> Iterator[Path]:
    if not site.backups:
        back_up(site)
        restart(site)
        site.await_uploads(0)
    backup = site.rng.choice(site.backups)
    site.lose_cluster()
    yield backup.directory
    site.cluster.start()
    tiering.wait_for_isr(site.cluster)
    site.has_forked = site.needs_catalog = True
    if ends_delay:
        # The cluster deletes the copies that were unfinished in this backup, and that a later one relies on.
        del site.backups[site.backups.index(backup) + 1:]
        await_expiry(site.cluster, time.time() + DELAY_SECONDS)
    site.continue_from(site.check(site.cluster, backup.required, backup.history))


def _recover(site: Site, options: Sequence[str]) -> None:
    first, *others = site.cluster.nodes
    configs = [f"--config={node.directory}/ottla.properties" for node in others]
    command = Command(first, "storage", "recover", "--execute", *options, *configs)
    command.interrupt(site.rng, 0.2)
    for _ in range(site.rng.randint(1, 2)):
        command.run()


def _restore_remotely(site: Site, cluster: Cluster, *options: str, unknowns: Sequence[str] = ()) -> None:
    command = Command(cluster.nodes[0], "remote", "restore", "--all", *options, location=site.location)
    command.interrupt(site.rng, 4 if OWN in options else 0.5)
    for _ in range(site.rng.randint(1, 2)):
        command.run({**site.remedies(), **accepting(*unknowns)})


def _remove_unused(site: Site, old: Location, reported: set[str]) -> None:
    """Removes all old objects that a successful verification has not asked to keep."""
    unused = {old}
    if site.former_prefix is not None:
        former = replace(site.location, prefix=site.former_prefix)
        unused |= {former, replace(old, prefix=site.former_prefix)}
        if unknown("key-prefix") in reported:
            unused.remove(former)
        else:
            site.former_prefix = None
    for location in unused:
        location.remove()
