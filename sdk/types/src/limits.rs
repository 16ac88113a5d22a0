//! Bounds of what clients can send.

/// Length of a namespace's name in bytes.
pub const NAME_MAX_BYTES: usize = 64;
/// Length of a host in bytes.
pub const HOST_MAX_BYTES: usize = 128;
/// Length of a health path in bytes.
pub const HEALTH_PATH_MAX_BYTES: usize = 128;
/// Length of a namespace's description in bytes.
pub const DESCRIPTION_MAX_BYTES: usize = 255;
/// Number of metadata pairs of a node.
pub const METADATA_MAX_PAIRS: usize = 32;
/// Length of a metadata key in bytes.
pub const METADATA_KEY_MAX_BYTES: usize = 64;
/// Length of a metadata value in bytes.
pub const METADATA_VALUE_MAX_BYTES: usize = 512;
/// Largest weight.
pub const WEIGHT_MAX: u16 = 10_000;
/// Weight of a node that registers without one.
pub const WEIGHT_DEFAULT: u16 = 100;
/// Shortest time to live of a node in seconds.
pub const TTL_SECONDS_MIN: u32 = 1;
/// Longest time to live of a node in seconds (one day).
pub const TTL_SECONDS_MAX: u32 = 86_400;
/// Size of a request's body in bytes.
pub const BODY_MAX_BYTES: usize = 1 << 20;
/// Number of objects in a JSON body, or in each write of a batch. Parsed, they take about 22 MB.
pub const JSON_MAX_OBJECTS: usize = 35_000;
/// Number of values there, including objects and lists.
pub const JSON_MAX_VALUES: usize = 150_000;
/// Number of nodes in one batch of heartbeats.
pub const HEARTBEAT_BATCH_MAX_NODES: usize = 5_000;
/// Longest time that a request may ask a member to wait, in milliseconds (five minutes).
pub const WAIT_MAX_MS: u64 = 300_000;
/// Length of a gateway's name in bytes.
pub const GATEWAY_NAME_MAX_BYTES: usize = 128;
/// Size of a gateway's report in bytes.
pub const REPORT_MAX_BYTES: usize = BODY_MAX_BYTES;
/// Size of a direct caller's report in bytes.
pub const CALL_REPORT_MAX_BYTES: usize = 64 << 10;
/// Number of nodes in one report of a gateway.
pub const REPORT_MAX_NODES: usize = 500;
/// Number of versions of a namespace in one report of a gateway.
pub const REPORT_MAX_VERSIONS: usize = 8;
/// Number of versions that one split lists.
pub const SPLIT_MAX_VERSIONS: usize = 8;
/// Number of rules of one split.
pub const SPLIT_MAX_RULES: usize = 16;
/// Number of steps of a rollout.
pub const ROLLOUT_MAX_STEPS: usize = 20;
/// Number of services of one release.
pub const ROLLOUT_MAX_SERVICES: usize = 16;
/// Length of the name of a header or cookie in bytes.
pub const FIELD_NAME_MAX_BYTES: usize = 64;
/// Number of namespaces in one filter (`?ns=a,b`).
pub const FILTER_MAX_NAMESPACES: usize = 256;
/// Length of a configuration key in bytes.
pub const CONFIG_KEY_MAX_BYTES: usize = 256;
/// Size of a configuration value in bytes, as compact JSON.
pub const CONFIG_VALUE_MAX_BYTES: usize = 256 << 10;
/// Number of lists and objects within each other in a configuration value. JSON parsers accept more, also around it.
pub const CONFIG_VALUE_MAX_DEPTH: usize = 64;
/// Number of configuration entries of a cluster.
pub const CONFIG_MAX_ENTRIES: u64 = 10_000;
/// Size of all configuration entries of a cluster in bytes.
pub const CONFIG_MAX_BYTES: u64 = 16 << 20;
/// Number of writes in one batch of the configuration: enough to replace all entries by others.
pub const CONFIG_BATCH_MAX_WRITES: usize = 20_000;
/// Size of one such batch, as the sum of [`write_bytes`](crate::api::ConfigBatch::write_bytes). With its author and reason, it must
/// fit into the 4 MiB of one entry of the audit log. This is a rule of `apply`, so it is fixed for a released schema.
pub const CONFIG_BATCH_MAX_BYTES: usize = (4 << 20) - (16 << 10);
/// Length of a resource's name in bytes.
pub const RESOURCE_NAME_MAX_BYTES: usize = 512;
/// Size of a resource's spec in bytes, as compact JSON.
pub const RESOURCE_SPEC_MAX_BYTES: usize = 64 << 10;
/// Number of writes in one batch of resources: enough to replace all routes by others.
pub const RESOURCE_BATCH_MAX_WRITES: usize = 20_000;
/// Size of one batch, as the sum of [`write_bytes`](crate::api::ResourceBatch::write_bytes). With its author and reason, a
/// batch must fit into the 4 MiB of one entry of the Raft log.
pub const RESOURCE_BATCH_MAX_BYTES: usize = (4 << 20) - (16 << 10);
/// Size of the body of `resource/batch`, `config/batch` and `file/*` in bytes, instead of [`BODY_MAX_BYTES`].
pub const BATCH_BODY_MAX_BYTES: usize = 8 << 20;
/// Number of resource kinds that one watch follows.
pub const FILTER_MAX_KINDS: usize = 32;
/// Health path of a namespace that is created without one, as in the first Kenger, which was written in Python.
pub const HEALTH_PATH_DEFAULT: &str = "/api/status";
