//! A proxy in front of each member's API, which only services use. So they can be cut off from the members
//! while gateways, operators and watchers are not.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use futures_util::future::join_all;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::forward::forward;
use super::link::{Link, LinkState};
use crate::client::Api;
use crate::member::MemberId;
use crate::network::links::{Cut, Impairment, PROBE_LIMIT};

/// The connections between services and members. The proxies end when this is dropped.
#[derive(Debug)]
pub struct ServiceLinks {
    /// A client of each member, which connects through the proxy.
    pub apis: Vec<Api>,
    /// To the members, and back.
    links: [Arc<Link>; 2],
    _listeners: JoinSet<()>,
}

impl ServiceLinks {
    /// Starts a proxy for each member.
    ///
    /// # Panics
    /// There is no free port.
    pub async fn start(members: &[Api], rng: &mut fastrand::Rng) -> Self {
        let links = [(); 2].map(|()| Arc::new(Link::new(rng.fork())));
        let (mut apis, mut listeners) = (Vec::new(), JoinSet::new());
        for member in members {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            apis.push(member.through(&address));
            let target = member.url.trim_start_matches("http://").parse().unwrap();
            listeners.spawn(accept(listener, target, links.clone()));
        }
        Self { apis, links, _listeners: listeners }
    }

    /// Cuts all services off from all members, in both directions. `None` connects them again.
    pub fn cut(&self, cut: Option<Cut>) {
        self.links.iter().for_each(|link| link.set(LinkState { cut, impairment: Impairment::default() }));
    }

    /// Returns the members that answer services at the moment.
    pub async fn answering(&self) -> Vec<MemberId> {
        let asked = self
            .apis
            .iter()
            .map(|api| async { api.with_timeout(PROBE_LIMIT).status().await.map(|_| api.member) });
        join_all(asked).await.into_iter().flatten().collect()
    }
}

async fn accept(listener: TcpListener, target: SocketAddr, [up, down]: [Arc<Link>; 2]) {
    let mut connections = JoinSet::new();
    // `accept` fails only when this process has no file descriptors left, and then the run cannot succeed.
    while let Ok((stream, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        connections.spawn(forward(stream, target, Arc::clone(&up), Arc::clone(&down)));
    }
}
