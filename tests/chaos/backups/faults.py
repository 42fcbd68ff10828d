"""Each fault ends with all that an operator has to do, so that the verdict must become ok again."""

import shutil
import time

from history import FalseOk
from nodes import eventually
from stores import Directory


def damage_a_piece(history, random):
    damage(history, random, ".changes")


def damage_a_backup(history, random):
    damage(history, random, ".snap")


def damage(history, random, extension):
    history.write()
    store = history.store
    how = random.choice(["remove", "shorten", "flip"])
    place = random.random()
    age = random.choice([1, 1, 2])

    def attempt():
        names = [name for name in store.names() if name.endswith(extension)]
        if not names:
            history.write()
        assert names, f"there is no {extension}"

        # The files of the latest history count as the newest.
        name = sorted(names, key=lambda name: "-history" in name)[-age:][0]
        content = bytearray(store.read(name))
        at = int(place * len(content))
        if how == "remove" or not content:
            store.remove(name)
        elif how == "shorten":
            store.write(name, content[:at])
        else:
            content[at] ^= 1
            store.write(name, content)

    # Retention may remove the file meanwhile.
    eventually(attempt)


def empty_the_destination(history, random):
    history.write()
    folder = random.choice(["", "changes/"])
    for name in history.store.names():
        if name.startswith(folder):
            history.store.remove(name)


def step_the_clock(history, random):
    step_s = random.choice(history.store.clock_steps_s)
    history.step_clock(step_s)
    history.write()
    # The wrong time lasts long enough for a backup.
    time.sleep(2)

    history.step_clock(-step_s)
    history.write()


def reset_to_disk_snapshots(history, random):
    def restart(change):
        for node in history.nodes:
            node.kill()
        for node in history.nodes:
            change(node.home)
            node.start()

    def put_back(home):
        shutil.rmtree(home / "data")
        (home / "snapshot").rename(home / "data")

    restart(lambda home: shutil.copytree(home / "data", home / "snapshot"))
    secrets = dict(history.secrets)
    for _ in range(random.randint(1, 3)):
        history.write()

    restart(put_back)
    history.secrets = secrets
    history.write()

    history.await_ok()
    if not history.leader().call("sys/backups/status")["data"].get("reset"):
        raise FalseOk("nothing says that the backups have writes which the cluster has lost")


def change_the_keys(history, random):
    command = random.choice([["rekey"], ["rotate", "-root"]])
    old_keys = {node: (node.home / "data/seal/key").read_bytes() for node in history.nodes}
    eventually(lambda: history.first.must("operator", *command, f"-key-file={history.saved_key}"))

    def are_replaced():
        assert all((node.home / "data/seal/key").read_bytes() != key for node, key in old_keys.items())

    eventually(are_replaced)
    history.write()

    # The operator rehearses on the node, and has not saved the new key yet.
    eventually(lambda: history.first.must("operator", "rehearse", "-config=keyward.toml"))
    history.write()
    history.compare_if_ok()
    history.save_key()


def kill_the_leader(history, _random):
    leader = history.leader()
    history.secrets["unstored"] = {"value": f"after {history.writes}"}
    leader.call("secret/unstored", history.secrets["unstored"])
    leader.kill()
    leader.start()


def unshare_the_folder(history, _random):
    link = history.leader().home / "backups"
    own = link.with_name(f"backups{history.writes}")
    shutil.copytree(link, own, ignore=shutil.ignore_patterns("*.partial", "*.stored"))

    def point_to(folder):
        link.unlink()
        link.symlink_to(folder)

    point_to(own)
    history.write()
    history.compare_if_ok()
    point_to(history.store.location)


FAULTS = [
    damage_a_piece,
    step_the_clock,
    reset_to_disk_snapshots,
    change_the_keys,
    damage_a_backup,
    empty_the_destination,
    kill_the_leader,
]


def choose(seed, random, history, count):
    """Seven consecutive seeds begin with each fault once."""
    faults = [FAULTS[seed % len(FAULTS)], *random.choices(FAULTS, k=count - 1)]
    if len(history.nodes) > 1 and isinstance(history.store, Directory):
        faults.insert(random.randint(0, count), unshare_the_folder)
    return faults
