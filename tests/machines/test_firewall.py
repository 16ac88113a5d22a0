"""The applications' ports stay closed until an operator opens them."""

from lab import eventually

PUBLIC = ["192.0.2.11", "192.0.2.12"]


def with_shop(lab):
    """Returns a server, and the port of its application."""
    machine = lab.first_server()
    return machine, machine.json("node list shop")[0]["port"]


def test_the_rules_outlast_those_of_the_nftables_service(lab):
    machine, port = with_shop(lab)
    for action in ["start", "reload", "restart", "stop"]:
        machine.sh(f"systemctl {action} nftables")
        assert lab.open_ports(machine, [80, port]) == {80}, action

    machine.sh("nft flush ruleset")
    assert lab.open_ports(machine, [port]) == {port}, "only the rules close it"


def test_a_public_address_is_opened_only_with_yes(lab):
    machine, port = with_shop(lab)
    machine.sh(f"ip address add {PUBLIC[0]}/32 dev eth0")
    lab.run("ip", "route", "add", PUBLIC[0], "dev", "lab")

    rejection = machine.sh(f"kenger invite --address {PUBLIC[0]}", code=64)
    assert all(remedy in rejection for remedy in ["--yes", "private network", "WireGuard", "provider's firewall"])
    assert lab.open_ports(machine, [80, 5000, port], PUBLIC[0]) == {80}
    assert "invitation" not in machine.sh("kengerctl token list")

    machine.sh(f"kenger invite --address {PUBLIC[0]} --yes")
    eventually("the port is open", lambda: lab.open_ports(machine, [port], PUBLIC[0]) == {port})
    machine.sh("kenger invite")

    machine.sh(f"ip address add {PUBLIC[1]}/32 dev eth0")
    assert "--yes" in machine.sh(f"kenger invite --address {PUBLIC[1]}", code=64)


def test_a_machine_joins_a_private_cluster_at_a_public_address_only_with_yes(lab):
    first, _ = with_shop(lab)
    second = lab.add_server()
    second.sh(f"ip address add {PUBLIC[1]}/32 dev eth0")

    join = first.sh("kenger invite --role app --ns shop 2>/dev/null").strip()
    assert "WireGuard" in second.sh(f"{join} --address {PUBLIC[1]}", code=64)
    second.sh(f"{join} --address {PUBLIC[1]} --yes")
