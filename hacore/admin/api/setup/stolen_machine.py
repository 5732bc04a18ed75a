"""``hacore node remove --stolen``: removes a machine, and replaces every key that it has had.

The new keys travel by ssh, because the thief can read the store until no etcd member trusts the old authority. For the
same reason, the passwords and the peers' key are replaced after the authority. The machine's name is removed last, so
that an interrupted command can be repeated.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from hacore.admin.api.cluster import Cluster
from hacore.admin.api.members import Membership
from hacore.admin.api.setup import RETRY_INTERVAL_S, START_TIMEOUT_S, prepare_system
from hacore.admin.api.setup.invitation import list_machines, require_authority
from hacore.admin.api.store_access import Report, connect_store, record_in_history, update
from hacore.admin.machine.credentials import (
    CertificateAuthority,
    Rotation,
    extract_root_password,
    install_archive,
    pack_passwords,
    rotate_credentials,
)
from hacore.admin.machine.etcd_setup import change_passwords, list_users
from hacore.core.documents.document_keys import SECRET_KEY
from hacore.core.documents.names import check_node
from hacore.core.documents.shape import ETCD_KEY, etcd_urls_of, find_host
from hacore.core.errors import ArgumentError, HacoreError, NotFoundError, OperationFailedError, RefusedError, StoreError
from hacore.core.membership.etcd_member import SETTINGS_FILE, format_url
from hacore.core.membership.machine_requests import CLIENT_PORT, PEER_PORT
from hacore.interlock.locks import Lock, agent_lock_key
from hacore.linux.external_programs import run_program
from hacore.linux.file_access import replace_private, sync_directory
from hacore.node.config.directory import read_documents, read_node_names
from hacore.node.config.machine import CONFIG_NAME, load_config
from hacore.node.runtime.lease_messages import PeerDirectory
from hacore.node.runtime.member_host import ROOT_PASSWORD_FILE, load_backend, open_admin, read_root_password
from hacore.services.execution import poll, wait_until

INSTALL = "tar -xC / && sync -f /etc"
RESTART_ETCD = "systemctl kill --signal KILL etcd; systemctl restart etcd"
"""etcd reads its authorities only at its start. An orderly stop can hang, and of two members, both are needed."""
OLD_LOGIN_FILE = f"{ROOT_PASSWORD_FILE}.old"
"""Exists while this machine may have newer passwords than etcd."""


class StolenMachineRemoval:
    """Check :attr:`remaining` before calling :meth:`run`, because the thief may have added machines. Needs root.

    ``via`` is the command prefix that reaches a machine, with {node} for its name. Raises RefusedError, NotFoundError
    and StoreError.
    """

    def __init__(self, directory: Path, name: str, via: str, report: Report) -> None:
        if "{node}" not in via:
            raise ArgumentError("--via must contain {node}, which stands for each machine that remains")
        prepare_system(directory)
        require_authority(directory)
        self._directory, self._name, self._via, self._report = directory, check_node(name), via, report
        self._own = load_config(directory).node
        if self._own in {"", name}:
            raise RefusedError(f"run this on a node that you trust, other than {name}")
        self._finish_password_change()
        machines = list_machines(directory)
        # After a typing error, the stolen machine would get the new keys.
        if name not in {*machines, *etcd_urls_of(read_documents(directory, ETCD_KEY))}:
            raise NotFoundError(
                f"{name} is none of the machines {', '.join(machines)}; if it was removed earlier, see docs/security.md"
            )
        self.remaining = {check_node(other): hosts for other, hosts in machines.items() if other != name}
        """The machines that get the new keys, each with the address of its etcd member, if it has one."""
        self._nodes = [node for node in read_node_names(directory) if node in self.remaining]
        self._hosts = [host for hosts in self.remaining.values() for host in hosts]
        if not self._hosts:
            raise RefusedError(f"{name} has the only etcd member; see docs/disasters.md#backups")

    def run(self) -> Membership:
        """Raises RefusedError before anything is changed, and later OperationFailedError with what is left."""
        for machine in self.remaining:
            self._check_identity(machine)
        # After an interruption, other nodes may have passwords that etcd never got.
        self._send_to_nodes(pack_passwords(self._directory, are_new=False))
        left: dict[str, Callable[[], None]] = {
            f"removing the etcd member of {self._name}": self._remove_other_members,
            "replacing the certificate authority": self._replace_authority,
            "replacing etcd's passwords": self._replace_passwords,
            "replacing the peers' key": self._replace_peers_key,
        }
        for step in list(left):
            self._report(step)
            try:
                left[step]()
            except (HacoreError, OSError, KeyboardInterrupt) as problem:
                reason = str(problem) or "interrupted"
                raise OperationFailedError(f"{reason}. Still to do: {'; '.join(left)}. Repeat this command") from None
            del left[step]
        return self._remove_machine()

    def _run_on(self, machine: str, script: str, data: bytes = b"") -> None:
        prefix = ["sh", "-c"] if machine == self._own else shlex.split(self._via.replace("{node}", machine))
        done = run_program(*prefix, script, shows_output=True, input=data)
        if done.returncode:
            raise OperationFailedError(done.stderr or f"`{script}` has failed on {machine}")

    def _check_identity(self, machine: str) -> None:
        """Check the machine's role and address on its own disk, because the thief can have changed both in etcd."""
        checks = [
            f"grep -qF PEER_URLS={shlex.quote(format_url(it, PEER_PORT))} {SETTINGS_FILE}"
            for it in self.remaining[machine]
        ]
        if machine in self._nodes:
            config_path = shlex.quote(str(self._directory.absolute() / CONFIG_NAME))
            checks.append(f"grep -q '^node *= *\"{machine}\"' {config_path}")
        try:
            self._run_on(machine, " && ".join(checks))
        except OperationFailedError as problem:
            raise RefusedError(
                f"nothing was changed, because {machine} is not reachable, or is not what the store claims "
                f"({problem}); start it, remove it, or correct --via"
            ) from None

    def _send_to_nodes(self, archive: bytes) -> None:
        for node in sorted({*self._nodes} - {self._own}):
            self._run_on(node, INSTALL, archive)

    def _remove_other_members(self) -> None:
        with connect_store(self._directory) as store:  # without a URL, the daemons no longer call that member
            update(store, ETCD_KEY, lambda seen: etcd_urls_of(seen) | {self._name: ""})
        admin = open_admin(self._directory, [format_url(host, CLIENT_PORT) for host in self._hosts])
        for member in admin.list_members():
            if find_host(member.peer_url) not in self._hosts:
                admin.remove(member.id)
        self._await_renewals()

    def _replace_authority(self) -> None:
        home = self._directory.absolute() / "authority"
        for node in self._nodes:  # renewals without the store go by these files
            self._run_on(node, f"rm -f {shlex.quote(str(home))}/{self._name}.tar")
        if CertificateAuthority.from_pem((home / "authority.pem").read_bytes()).old:  # the thief may have both
            self._rotate("certificates")
            self._rotate("drop-old-authority")
        self._rotate("new-authority")
        self._rotate("drop-old-authority")
        self._remove_other_members()  # until now, the thief could add one

    def _rotate(self, rotation: Rotation) -> None:
        made = rotate_credentials(self._directory, rotation, self.remaining, self.remaining.keys() - self._nodes)
        for machine in self.remaining:
            self._run_on(machine, INSTALL, made.read_archive(machine))
        for machine in filter(self.remaining.get, self.remaining):
            self._report(f"restarting etcd on {machine}")
            self._run_on(machine, RESTART_ETCD)
            self._await_renewals()

    def _await_renewals(self) -> None:
        """Wait until each node has renewed its lock, so that the short outages of the store do not add up."""
        since, keys = 0, {node: agent_lock_key(node) for node in self._nodes}

        def are_renewed() -> bool:
            nonlocal since
            with suppress(StoreError):
                seen = read_documents(self._directory, *keys.values())
                since = since or seen.revision
                held = (seen[key] for node, key in keys.items() if Lock.from_document(seen[key]).owner == node)
                return all(lock.revision > since for lock in held)
            return False

        if not wait_until(are_renewed, START_TIMEOUT_S, RETRY_INTERVAL_S):
            raise OperationFailedError("a node does not reach the store; see `hacore status`")

    def _replace_passwords(self) -> None:
        """Change the files first: a daemon keeps its password until etcd refuses it, and then reads the file."""
        directory, archive = self._directory, pack_passwords(self._directory, are_new=True)
        self._send_to_nodes(archive)
        replace_private(directory / OLD_LOGIN_FILE, read_root_password(directory).encode())
        sync_directory(directory / "authority")
        install_archive(directory, archive, with_etcd=False)
        replace_private(directory / ROOT_PASSWORD_FILE, f"{extract_root_password(archive)}\n".encode())
        self._finish_password_change()

    def _finish_password_change(self) -> None:
        directory, backend = self._directory, load_backend(self._directory)
        if (old := directory / OLD_LOGIN_FILE).exists():
            sync_directory(directory)
            sync_directory(old.parent)
            admin = open_admin(directory, backend.endpoints, old.read_text())
            change_passwords(admin, list_users(backend, directory), read_root_password(directory))
            old.unlink()

    def _replace_peers_key(self) -> None:
        self._await_renewals()
        with connect_store(self._directory) as store:
            update(store, SECRET_KEY, lambda seen: PeerDirectory.of(seen).make_next_key())
        record_in_history(self._directory, f"node remove {self._name} --stolen", self._name)

    def _remove_machine(self) -> Membership:
        self._report(f"removing {self._name}, once its services are recovered")
        for _ in poll(START_TIMEOUT_S, RETRY_INTERVAL_S):
            try:
                with Cluster.open(self._directory, on_progress=self._report) as cluster:
                    return cluster.remove_member(self._name)
            except HacoreError as error:  # it may not be fenced yet
                problem = str(error)
        raise OperationFailedError(
            f"all keys are replaced, but {self._name} is still listed ({problem}); "
            f"fix that, then run `hacore node remove {self._name}`"
        )
