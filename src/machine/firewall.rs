//! Keeps the ports of members and applications private. Many servers listen on all addresses when they get `PORT`.
//!
//! The rules are a separate nftables table that only drops new connections to these ports. The units load it before each start.

use std::net::IpAddr;
use std::path::Path;

use kenger_deploy::Result;
use kenger_deploy::machine::layout::{Access, Layout};
use kenger_deploy::machine::network::{self, AUTO_PORTS, CLOSED, NFT, Ports};
use kenger_deploy::machine::systemd;
use kenger_deploy::process::terminal;
use kenger_net::is_private;

use super::nat;

/// Asks before the applications' ports, which are plaintext and lie behind all routes, open at a public address.
pub(super) fn confirm_public(layout: &Layout, address: IpAddr, yes: bool) -> Result<()> {
    if is_private(address) || address == network::address(layout) {
        return Ok(());
    }

    let (first, last) = AUTO_PORTS.into_inner();
    terminal::warn(&format!(
        "{address} is a public address. Everyone could reach this machine's applications there on the ports {first}-{last}, in \
         plaintext and past the passwords and allow lists of their routes. Name an --address in a private network or in a VPN \
         such as WireGuard, or first allow only your machines on these ports in your provider's firewall"
    ));
    terminal::confirm(&format!("open these ports at {address}"), yes)
}

/// Writes and loads the rules. `member` has the ports of this machine's member.
pub(super) async fn apply(layout: &Layout, address: IpAddr, member: Option<Ports>) -> Result<()> {
    if !layout.is_system() {
        return Ok(());
    }

    let path = layout.firewall();
    layout.write(&path, &rules(nat::local_address(layout, address), member), Access::Everyone)?;

    let loaded = match Path::new(NFT).exists() {
        true => {
            systemd::run(NFT, &["--file", &path.to_string_lossy()]).await.map_err(|error| error.describe().0)
        }
        false => Err("nftables is not installed".to_owned()),
    };
    if let Err(why) = loaded {
        let (first, last) = AUTO_PORTS.into_inner();
        terminal::warn(&format!(
            "{why}; block the applications' ports {first} to {last} in your own firewall"
        ));
    }
    Ok(())
}

fn rules(address: IpAddr, member: Option<Ports>) -> String {
    let (first, last) = AUTO_PORTS.into_inner();
    let member = member.map(|ports| format!("{}, {}, ", ports.api, ports.peer())).unwrap_or_default();
    let exception = match address {
        CLOSED => String::new(),
        IpAddr::V4(_) => format!("ip daddr {address} accept"),
        IpAddr::V6(_) => format!("ip6 daddr {address} accept"),
    };

    // Matching SYN needs no connection tracking, which would slow down the gateway.
    format!(
        "\
# Written by `kenger init`, `invite` and `join`. Add your own rules elsewhere.
table inet kenger
delete table inet kenger
table inet kenger {{
    chain private {{
        iif lo accept
        {exception}
        drop
    }}
    chain input {{
        type filter hook input priority filter; policy accept;
        tcp flags & (syn | ack) == syn tcp dport {{ {member}{first}-{last} }} goto private
    }}
}}
"
    )
}
