"""Runs the procedures of docs/recovery.md. test_year.py has the full disk."""

import re
import shlex

from lab import HOST, eventually, manual, mentioned

MEMBER_SETTINGS = "/etc/kenger/member.toml"
BACK_UP = manual("recovery", "Backups")
RESTORE = manual("recovery", "Restore a backup")
EMPTY_DIRECTORY = manual("recovery", "Recovery")


def cluster_id(machine):
    return machine.json("cluster status")["cluster_id"]


def wait_for_health(*machines):
    """Waits until these are the voters, a new route reaches their gateways, and the site serves."""

    def is_healthy():
        members = machines[0].sh("kengerctl member list", code=None)
        return len(re.findall(r"(leader|follower) +yes", members)) == len(machines) == len(members.splitlines()) - 1

    eventually("all members vote", is_healthy, lambda: machines[0].sh("kengerctl cluster status", code=None))
    path = machines[0].sh("date +/%s%N").strip()
    machines[0].sh(f"kengerctl route set {HOST}{path} shop")
    for machine in machines:
        eventually("the gateway follows", lambda machine=machine: path in machine.sh("curl -s 127.0.0.1:8081/routes"))
        machine.wait_for_site("v1")


def test_the_only_server(lab):
    old = lab.first_server()
    access_log_rotates(old)
    periodic_backups(old)
    old.deploy("v2", "crashes", code=76)
    old.sh(f"{BACK_UP}; cp /etc/kenger/peer-secret /")
    pin = old.sh(f"kenger pin --config {MEMBER_SETTINGS}")
    old.cut_power()

    # The CA cannot reach this address, so the certificate must come from the backup.
    new = lab.add_server()
    for path in ("/kenger.backup", "/peer-secret"):
        old.send(path, new)
    restore_on_a_new_server(new)
    assert new.sh(f"kenger pin --config {MEMBER_SETTINGS}") == pin

    restore_and_roll_back(new)
    directory_is_removed(new)
    start_without_a_backup(lab, new)


def access_log_rotates(machine):
    def has_logged(name):
        machine.wait_for_site("v1")
        return HOST in machine.sh(f"cat /var/log/kenger-gateway/{name}", code=None)

    eventually("a request is logged", lambda: has_logged("access.log"))
    machine.sh("truncate --size=50M /var/log/kenger-gateway/access.log")
    eventually("the log is rotated", lambda: "access.log.1" in machine.sh("ls /var/log/kenger-gateway"))
    eventually("the new file is used", lambda: has_logged("access.log"))


def periodic_backups(machine):
    def files():
        return set(machine.sh("ls /var/backups/kenger | grep backup$", code=None).split())

    daily = eventually("there is a daily backup", files)
    settings = manual("recovery", "Periodic backups").replace("1h", "1s").replace("48", "2")
    machine.sh(f"echo {shlex.quote(settings)} >> {MEMBER_SETTINGS}; systemctl restart kenger-member")
    eventually("new backups replace it", lambda: not daily & files())
    verify = "kenger restore $(ls /var/backups/kenger/*.backup | tail -1) --dry-run"
    eventually("one has the application", lambda: "kenger deploy shop" in machine.sh(verify, code=None))


def restore_on_a_new_server(machine):
    machine.sh("printf %064d 1 > wrong; head -c 200 kenger.backup > cut")
    assert "add --secret" in machine.sh(RESTORE, code=64)
    assert "is not the peer secret" in machine.sh(f"{RESTORE} --secret wrong", code=64)
    machine.sh("kenger restore cut --secret peer-secret", code=74)
    assert machine.sh("ls /etc/kenger") == ""

    # As an editor on Windows saves it.
    machine.sh(r"printf '\357\273\277%s\r\n' $(cat peer-secret) > saved; mv saved peer-secret")
    output = machine.sh(manual("recovery", "Restore a lost server"))
    assert "does not contain" in output
    assert machine.json("node list shop") == []

    [deploy] = re.findall(r"^  (kenger deploy .*)", output, re.MULTILINE)
    machine.upload("v1")
    machine.sh(deploy)
    machine.reboot()
    wait_for_health(machine)


def restore_and_roll_back(machine):
    machine.sh(f"kengerctl token create ci --role read; mv kenger.backup first.backup; {BACK_UP}")
    machine.sh("kengerctl token revoke ci; kengerctl ns add later")
    with machine.lab.load(machine):
        assert "use --yes" in machine.sh(RESTORE, code=64)
        assert re.search(r'closed +token "ci"', machine.sh(f"{RESTORE} --yes"))
        wait_for_health(machine)
        assert "later" not in machine.sh("kengerctl ns list")
        assert "cluster/restore" in machine.sh("kengerctl history")

        machine.sh(manual("recovery", "Roll back a restore").replace("RESTORED_ID", cluster_id(machine)))
        wait_for_health(machine)
        assert "later" in machine.sh("kengerctl ns list")

    # This backup has none of the machine's tokens.
    assert "--drop-tokens" in machine.sh("kenger restore first.backup --yes", code=64)
    machine.sh("systemctl is-active kenger-member; kenger restore first.backup --yes --drop-tokens")
    wait_for_health(machine)

    assert re.search(r'open +token "ci"', machine.sh(f"{EMPTY_DIRECTORY}; {RESTORE} --yes"))
    wait_for_health(machine)


def directory_is_removed(machine):
    remedies = [
        "rm -rf /var/lib/kenger; mv /var/lib/moved /var/lib/kenger; systemctl start kenger-member",
        "kenger restore $(ls -t /var/backups/kenger/kenger-rescue-*.backup | head -1) --yes",
    ]
    for number, remedy in enumerate(remedies):
        machine.sh(f"kengerctl ns add last{number}; mv /var/lib/kenger /var/lib/moved")
        machine.wait_for_member_exit(74)
        machine.sh(remedy)
        wait_for_health(machine)
        assert f"last{number}" in machine.sh("kengerctl ns list")


def start_without_a_backup(lab, machine):
    lost = cluster_id(machine)
    machine.sh(f"{EMPTY_DIRECTORY}; printf %064d 2 > /etc/kenger/peer-secret; kenger init")
    assert machine.json("tls status")["required"]
    machine.wait_for_site("v1")

    saved = machine.sh("cat /var/lib/kenger-gateway/*.keys").replace("\\n", "\n")
    pem = "\n".join(re.findall(r"-----BEGIN.*?-----END [A-Z ]+-----", saved, re.DOTALL))
    (lab.directory / "site.pem").write_text(pem)
    machine.copy(lab.directory / "site.pem", "/site.pem")
    machine.sh(f"kengerctl cert add site.pem site.pem; kengerctl route set {HOST} shop")
    eventually("the application registers again", lambda: machine.json("node list shop"))
    machine.sh(mentioned("recovery", "All members are lost", "kengerctl cluster replaces").replace("OLD_ID", lost))
    wait_for_health(machine)

    # The backup turns up, and then its secret.
    assert "sealed with another peer secret" in machine.sh(f"{RESTORE} --yes")
    assert HOST in machine.sh("kengerctl route list")
    assert "earlier peer secret" in machine.sh(f"{RESTORE} --secret peer-secret --yes --drop-tokens")
    assert machine.sh("cat /etc/kenger/peer-secret.replaced-*") == f"{2:064}"
    wait_for_health(machine)


def test_three_servers(lab):
    machines = first, second, third = lab.first_server(), lab.add_server(), lab.add_server()
    for machine in (second, third):
        machine.join(first)
    wait_for_health(*machines)

    with lab.load(*machines):
        for count in (1, 2, 3):
            for action in ("stop", "start"):
                for machine in machines[:count]:
                    machine.sh(f"systemctl {action} kenger-member")
            wait_for_health(*machines)

        directories_are_replaced(*machines)
        quorum_is_lost(*machines)
        all_are_restored(*machines)


def directories_are_replaced(first, second, third):
    def replace(machine):
        machine.sh(f"{EMPTY_DIRECTORY}; systemctl start kenger-member")
        wait_for_health(second, first, third)

    third.sh("systemctl stop kenger-member; cp -a /var/lib/kenger /var/lib/copy; systemctl start kenger-member")
    wait_for_health(third, first, second)
    third.sh(f"{EMPTY_DIRECTORY}; mv /var/lib/copy /var/lib/kenger; systemctl start --no-block kenger-member")
    third.wait_for_member_exit(74)
    replace(third)

    diverge(first, third)
    replace(third)

    third.sh("rm -r /var/lib/kenger")
    third.wait_for_member_exit(74)
    replace(third)

    # As a member without `join`.
    first.sh(f"{EMPTY_DIRECTORY}; systemctl start kenger-member")
    command = mentioned("recovery", "A data directory is lost, corrupt or rejected", "kengerctl member replace")
    command = command.replace("3", "1")
    eventually("the member is replaced", lambda: "votes" in second.sh(command, code=None))
    wait_for_health(first, second, third)

    # The founder starts a second cluster while the others are away.
    for machine in (second, third):
        machine.sh("systemctl stop kenger-member")
    first.sh(f"{EMPTY_DIRECTORY}; systemctl start kenger-member")
    eventually("it has founded a cluster", lambda: "pin" in first.sh("ls /var/lib/kenger").split())
    for machine in (second, third):
        machine.sh("systemctl start kenger-member")
    first.wait_for_member_exit(74)
    replace(first)


def diverge(first, machine):
    """Restarts a member from a snapshot that lacks a weight. Only a debug build has the mutant."""
    variables = "KENGER_MUTANT=snapshot-without-overrides KENGER_SNAPSHOT_AFTER_ENTRIES=1"
    machine.sh(f"systemctl set-environment {variables}; systemctl restart kenger-member")
    node = first.json("node list shop")[0]
    weigh = f"kengerctl node weight shop {node['host']}:{node['port']} 7"
    eventually("the weight is set", lambda: first.sh(f"{weigh} >/dev/null 2>&1 && echo set", code=None))
    for _ in range(3):
        machine.sh("kengerctl ns add before$(date +%N); kengerctl ns list")

    machine.sh(f"systemctl restart kenger-member; systemctl unset-environment {variables}")
    first.sh("kengerctl ns add after")
    machine.wait_for_member_exit(74)


def quorum_is_lost(first, second, third):
    """The survivor is in the settings of neither of the others."""
    for machine in (first, second, third):
        machine.sh("systemctl stop kenger-member")
    recover = manual("recovery", "Quorum is permanently lost")
    third.sh(f"{recover} --dry-run; {recover} --yes; systemctl start kenger-member")
    wait_for_health(third)

    second.sh("systemctl start --no-block kenger-member")
    second.wait_for_member_exit(74)
    for machine in (second, first):
        machine.sh(EMPTY_DIRECTORY)
        machine.join(third)
    wait_for_health(first, second, third)


def all_are_restored(first, second, third):
    second.sh(f"{BACK_UP}; kengerctl ns add later")
    for machine in (first, third):
        machine.sh(EMPTY_DIRECTORY)
    second.sh(f"{RESTORE} --yes")
    for machine in (first, third):
        machine.join(second)
    wait_for_health(first, second, third)
    assert "later" not in first.sh("kengerctl ns list")

    # The procedure for members with the operator's own settings.
    second.sh(f"rm kenger.backup; {BACK_UP}")
    for machine in (first, third):
        machine.sh(EMPTY_DIRECTORY)
    restore = mentioned("recovery", "Members without `init`", "kenger restore")
    restore = restore.replace("/etc/kenger.toml", MEMBER_SETTINGS)
    second.sh(f"systemctl stop kenger-member; {restore} --yes")
    for machine in (first, second, third):
        machine.sh("systemctl start --no-block kenger-member")
    wait_for_health(first, second, third)
