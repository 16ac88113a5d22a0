//! Limits the connections to what the system's limit of open files allows.

use nix::sys::resource::{Resource, getrlimit};

use crate::config::Config;

/// Reserved for listening sockets, health checks, the registry, the admin API and the cache. At most a quarter of the
/// limit.
const RESERVED_MAX: u64 = 2_048;
/// Bounds the memory of forwarded watches.
const WATCHES_MAX: u64 = 10_000;
/// Buffered bodies get at most this fraction of the limit.
const BUFFER_FILES_PART: u64 = 8;

/// Lowers the configured numbers of connections if the system allows fewer, and logs a warning. Returns the number of
/// files that are reserved for everything else.
pub(crate) fn limit_connections(config: &mut Config) -> usize {
    let limit = limit();
    let configured = config.connections_max;
    let buffer = &config.proxy.buffer;
    let buffers = buffer.disk_bytes_max > 0 && (buffer.on_listen || config.has_routes());
    let files_max = &mut config.proxy.buffer.files_max;
    *files_max = if buffers { (limit / BUFFER_FILES_PART).min(*files_max) } else { 0 };

    let (clients, nodes) =
        per_worker(limit - *files_max, config.workers, configured.div_ceil(config.workers));
    config.proxy.client.connections_per_worker_max = clients;
    config.proxy.upstream.connections_per_worker_max = nodes;
    let clients_max = clients * config.workers;
    if clients_max < configured {
        tracing::warn!(
            "the limit of {limit} open files allows {clients_max} client connections instead of {configured}; raise it (LimitNOFILE=, ulimit -n)"
        );
    }
    reserved(limit)
}

fn limit() -> u64 {
    getrlimit(Resource::RLIMIT_NOFILE).map(|(limit, _)| limit).unwrap_or_else(|error| {
        tracing::warn!(%error, "the limit of open files cannot be read");
        u64::MAX
    })
}

/// Returns the maximum number of forwarded blocking queries and long polls. With two files each, they take at most a quarter of
/// the limit. These files are not reserved: most gateways forward none, and only a client with a token can keep one waiting.
pub(crate) fn watches_max() -> usize {
    (limit() / 8).min(WATCHES_MAX) as usize
}

fn reserved(limit: u64) -> usize {
    usize::try_from(RESERVED_MAX.min(limit / 4)).unwrap_or(usize::MAX)
}

/// Returns the most client connections and the most connections to nodes of one worker. The second number is
/// not smaller than the first, because each busy client needs a connection to a node.
fn per_worker(limit: u64, workers: usize, clients_max: usize) -> (usize, usize) {
    let connections = usize::try_from(limit).unwrap_or(usize::MAX) - reserved(limit);
    let connections = connections / workers.max(1);
    let clients = clients_max.min(connections / 2).max(1);
    (clients, connections.saturating_sub(clients).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_connection_can_have_a_connection_to_a_node() {
        for (limit, workers) in [(64, 1), (256, 2), (1_024, 8), (20_000, 3), (1 << 30, 64)] {
            let (clients, nodes) = per_worker(limit, workers, 100_000);
            let connections = (clients + nodes) * workers;
            assert!(clients <= nodes && connections as u64 <= limit, "{limit}: {clients} and {nodes}");
        }
        assert_eq!(per_worker(1 << 20, 2, 50_000).0, 50_000, "the configured number is allowed");
        assert_eq!(per_worker(1_024, 1, 100_000), (384, 384));
    }
}
