"""Data that moves as a whole: backups, restores, and migrations from Vault or another store."""

import functools
import os
from pathlib import Path

from compare import Failure, free_port
from counterparts import installed
from rows import Job, Jobs, own_row, policy, repeat, row, token, variables
from servers import Node, wait_until

KEY = "SERVICE0_PASSWORD"
SECRETS = ("secrets", 100, 1000)
LAST = "secret/data/prod/app0"


def fill(node: Node, folder: str, size: int) -> None:
    wait_until(node.post(f"{folder}/app0", {"data": variables(7)}))
    node.fill(node.post(f"{folder}/app{number}", {"data": variables(7)}) for number in range(1, size))


def stocked(node: Node, size: int) -> None:
    fill(node, "secret/data/prod", size)


def backup(node: Node) -> Path:
    file = node.file("", ".snap")
    file.write_bytes(node.get("sys/storage/raft/snapshot", "")())
    return file


@row("backup: download", *SECRETS, scene=stocked, jobs_max=5)
def _(node: Node, size: int) -> Jobs:
    def download() -> None:
        if len(node.get("sys/storage/raft/snapshot", "")()) < size * 7 * 16:
            raise Failure("the backup is smaller than the random values in it")

    return repeat(download)


@row("restore: everything", *SECRETS, scene=stocked, jobs_max=1)
def _(node: Node, size: int) -> Jobs:
    """Vault restores in place. Keyward restores into a new node, so the waits are those of the node beside it."""
    file = backup(node)

    def in_place() -> Job:
        node.request("DELETE", LAST.replace("/data/", "/metadata/"))()
        restore = node.command(f"operator raft snapshot restore {file}", "")
        return lambda: (restore(), wait_until(node.get(LAST, KEY)))

    def into_a_new_node() -> Job:
        node.stop_clients()
        data = node.home / node.name()
        address = f"127.0.0.1:{free_port()}"
        node.start_client([str(node.binary), "server", f"--data={data}", f"--listen={address}"])
        target = {"KEYWARD_ADDR": f"https://{address}", "KEYWARD_CACERT": str(data / "tls/ca.pem")}
        wait_until(node.command("status", "Sealed", status=2, variables=target))

        restore = node.command(f"operator restore -force -key-file=0/data/seal/key {file}", "", variables=target)
        read = node.command("kv get secret/prod/app0", KEY, variables=target)
        return lambda: (restore(), wait_until(read))

    return in_place if node.is_vault else into_a_new_node


def declare_restore(name: str, path: str, is_folder: bool) -> None:
    @own_row(f"restore: {name}", *SECRETS, scene=stocked, jobs_max=1)
    def _(node: Node, size: int) -> Jobs:
        file = backup(node)

        def restore() -> Job:
            removed = range(size if is_folder else 1)
            node.fill(node.request("DELETE", f"secret/metadata/prod/app{number}") for number in removed)
            command = node.command(f"operator restore -path={path} {file}", "")
            read = node.get(f"secret/data/prod/app{removed[-1]}", KEY)
            return lambda: (command(), read())

        return restore


declare_restore("one secret", "secret/prod/app0", False)
declare_restore("a folder", "secret/prod/", True)


@own_row("migration: a mount of another store", *SECRETS, scene=stocked, jobs_max=1)
def _(node: Node, size: int) -> Jobs:
    """The node is its own store, so the time includes the store's."""
    source = node.mount("kv", options={"version": "2"})
    fill(node, f"{source}/data", size)
    reader = policy(node, f'path "{source}/*" {{ capabilities = ["read", "list"] }}')
    file = node.file(token(node, [reader])["client_token"])

    def migrate() -> Job:
        mount = node.name()
        store = f"-store={node.address} -store-ca-cert={node.authority} -store-mount={source} -token-file={file}"
        node.command(f"secrets enable -path={mount} {store} openbao", "enabled")()
        steps: list[Job] = [node.command(f"migrate {step} {mount}", "") for step in ("copy", "verify", "switch")]
        steps += [node.command(f"migrate finish {mount}", ""), node.listing(f"{mount}/metadata", size)]
        return lambda: [step() for step in steps]

    return migrate


@functools.cache
def vault_beside(node: Node) -> Node:
    return Node(node.stack, Path(os.environ.get("KEYWARD_VAULT") or installed("vault")), node.keyward)


@own_row("migration: open a snapshot of Vault", *SECRETS, scene=stocked, jobs_max=1)
def _(node: Node, size: int) -> Jobs:
    """A later snapshot imports only what has changed, so each job's has a new mount in place of the last one."""
    vault = vault_beside(node)
    keys = node.file(vault.unseal_key)
    mounts = ["secret"]

    def migrate() -> Job:
        vault.request("DELETE", f"sys/mounts/{mounts.pop()}")()
        mounts.append(vault.mount("kv", node.name(), options={"version": "2"}))
        fill(vault, f"{mounts[0]}/data", size)
        command = node.command(f"migrate open -unseal-keys={keys} -policy=bystanders=imported {backup(vault)}", "")
        imported = node.listing(f"{mounts[0]}/metadata", size)
        return lambda: (command(), imported())

    return migrate
