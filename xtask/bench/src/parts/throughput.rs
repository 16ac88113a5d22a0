//! Measures durable writes, heartbeats and lookups, beside etcd's JSON gateway and its gRPC API.

use std::iter::once;
use std::net::SocketAddr;

use serde_json::json;

use crate::Plan;
use crate::cluster::Cluster;
use crate::etcd::Etcd;
use crate::lab::Lab;
use crate::load::{BenchReport, bench, median, quantile};
use crate::members::Members;
use crate::protobuf::{field, hex, varint};
use crate::table::Row;

/// As long as a registration.
const VALUE: &str = r#"{"ns":"bench","host":"127.128.0.0","port":20000,"version":"v1"}"#;
/// A put of [`VALUE`], in Base64. `kengerctl bench` replaces `{n}` by another number in each request.
const JSON_PUT: &str = r#"{"key":"{n}","value":"eyJucyI6ImJlbmNoIiwiaG9zdCI6IjEyNy4xMjguMC4wIiwicG9ydCI6MjAwMDAsInZlcnNpb24iOiJ2MSJ9"}"#;
const GRPC_PUT: &str = "etcdserverpb.KV/Put";
/// The tag and length of the field `key` of etcd's `PutRequest`, followed by twelve digits.
const GRPC_KEY: &str = "0a0c{n}";
/// The tag of the field `ID` of etcd's `LeaseKeepAliveRequest`.
const GRPC_LEASE_ID: &str = "08";

/// The first number that `kengerctl bench` puts in place of `{n}`.
const FIRST_NUMBER: u64 = 100_000_000_000;
const LEASES: u64 = 64;

/// The number of nodes or keys that a lookup returns.
const SERVICE_NODES: u8 = 10;
/// etcd's `RangeRequest` for the keys that begin with `{n}/`: from there up to `{n}0`.
const GRPC_RANGE: &str = "0a0d{n}2f 120d{n}30";
/// `serializable = true` in etcd's `RangeRequest`.
const GRPC_SERIALIZABLE: &str = "3801";

/// The arguments of `kengerctl bench` for each server.
struct Loads<'a> {
    what: &'static str,
    conditions: &'a str,
    kenger: &'a [&'a str],
    /// By the name of the API.
    etcd: &'a [(&'static str, &'a [&'a str])],
}

/// A cluster of one build of Kenger, and what its rows add to their name.
type Build<'a> = (&'a Members<'a>, &'static str);

/// Calls `measure` with these members and, if the plan has another build, with a new cluster of that.
fn with_builds(
    members: &Members<'_>,
    plan: &Plan,
    measure: impl FnOnce(&[Build<'_>]) -> Result<Vec<Row>, String>,
) -> Result<Vec<Row>, String> {
    let lab = plan.other.as_deref().map(|kenger| members.lab().nested("other", kenger)).transpose()?;
    let other = lab.as_ref().map(Members::start).transpose()?;
    let other = other.as_ref().map(|other| (other, ", other build"));
    measure(&Vec::from_iter(once((members, "")).chain(other)))
}

pub(crate) fn writes(
    lab: &Lab,
    members: &Members<'_>,
    etcd: Option<&Cluster<'_, Etcd>>,
    plan: &Plan,
) -> Result<Vec<Row>, String> {
    let put = put_message();
    let loads = Loads {
        what: "durable writes",
        conditions: "registrations of new nodes; etcd: puts",
        kenger: &["register"],
        etcd: &[
            ("JSON", &["http", "--path", "/v3/kv/put", "--body", JSON_PUT]),
            ("gRPC", &["grpc", "--method", GRPC_PUT, "--message", &put]),
        ],
    };
    with_builds(members, plan, |builds| loads.compare(lab, builds, etcd, plan))
}

/// Measures the latency of one client at the leader.
pub(crate) fn lone_write(
    lab: &Lab,
    members: &Members<'_>,
    etcd: Option<&Cluster<'_, Etcd>>,
    plan: &Plan,
) -> Result<Vec<Row>, String> {
    with_builds(members, plan, |builds| compare_lone_writes(lab, builds, etcd, plan))
}

fn compare_lone_writes(
    lab: &Lab,
    builds: &[Build<'_>],
    etcd: Option<&Cluster<'_, Etcd>>,
    plan: &Plan,
) -> Result<Vec<Row>, String> {
    let duration = plan.run_time();
    let put = put_message();
    let run = |leader: String, words: &[&str]| {
        let words = [words, &["--clients", "1", "--duration", &duration]].concat();
        bench(lab, &[leader], &[], &words).map(|report| report.latency_ms("p50"))
    };

    let mut ours = vec![Vec::new(); builds.len()];
    let mut theirs = Vec::new();
    for _ in 0..plan.rounds {
        for ((members, _), runs) in builds.iter().zip(&mut ours) {
            runs.push(run(members.leader_endpoint()?, &["register"])?);
        }
        let Some(etcd) = etcd else { continue };
        let target = etcd.leader_endpoint()?;
        let words = ["grpc", "--method", GRPC_PUT, "--message", &put, "--targets", &target];
        theirs.push(run(target.clone(), &words)?);
    }

    let row = |((_, suffix), ours): (&Build<'_>, Vec<f64>)| {
        let ratio = median(ours.iter().zip(&theirs).map(|(ours, theirs)| ours / theirs));
        let mut row =
            Row::new(format!("latency of a lone write{suffix}"), format!("p50 {:.2} ms", median(ours)));
        if let Some(etcd) = etcd {
            let theirs = median(theirs.iter().copied());
            row = row.compared_with(format!("etcd {} gRPC p50 {theirs:.2} ms", etcd.version()), ratio);
        }
        row.conditions(format!("one connection to the leader; {} × {duration}, interleaved", plan.rounds))
    };
    Ok(builds.iter().zip(ours).map(row).collect())
}

fn put_message() -> String {
    format!("{GRPC_KEY}{}", hex(&field(2, VALUE)))
}

pub(crate) fn heartbeats(
    lab: &Lab,
    members: &Members<'_>,
    etcd: Option<&Cluster<'_, Etcd>>,
    plan: &Plan,
) -> Result<Vec<Row>, String> {
    let leases = FIRST_NUMBER..FIRST_NUMBER + LEASES;
    if let Some(etcd) = etcd {
        leases.clone().try_for_each(|lease| etcd.grant(lease))?;
    }

    let count = LEASES.to_string();
    let messages: Vec<String> =
        leases.map(|lease| format!("--message={GRPC_LEASE_ID}{}", hex(&varint(lease)))).collect();
    let mut grpc =
        vec!["grpc", "--method", "etcdserverpb.Lease/LeaseKeepAlive", "--stream", "--numbers", &count];
    grpc.extend(messages.iter().map(String::as_str));
    let json = ["http", "--path", "/v3/lease/keepalive", "--body", r#"{"ID":"{n}"}"#, "--numbers", &count];

    let loads = Loads {
        what: "heartbeats",
        conditions: "1,000 nodes, one per request; etcd: keep-alives of 64 leases, with gRPC in one stream per connection",
        kenger: &["heartbeat", "--nodes", "1000"],
        etcd: &[("JSON", &json), ("gRPC", &grpc)],
    };
    with_builds(members, plan, |builds| loads.compare(lab, builds, etcd, plan))
}

/// Uses dedicated clusters, which hold nothing but the services.
pub(crate) fn lookups(lab: &Lab, has_etcd: bool, plan: &Plan) -> Result<Vec<Row>, String> {
    let lab = lab.nested("lookups", &lab.kenger)?;
    let members = Members::start(&lab)?;
    let etcd = has_etcd.then(|| Cluster::<Etcd>::start(&lab)).transpose()?;
    with_builds(&members, plan, |builds| compare_lookups(&lab, builds, etcd.as_ref(), plan))
}

fn compare_lookups(
    lab: &Lab,
    builds: &[Build<'_>],
    etcd: Option<&Cluster<'_, Etcd>>,
    plan: &Plan,
) -> Result<Vec<Row>, String> {
    for service in 0..plan.services {
        let name = FIRST_NUMBER + service;
        for node in 0..SERVICE_NODES {
            let address = SocketAddr::from(([127, 128, 0, node], 20_000 + service as u16));
            for (members, _) in builds {
                members.register_with(&format!("s{name}"), address, 100, &json!({ "version": "v1" }))?;
            }
            etcd.iter().try_for_each(|etcd| etcd.put(&format!("{name}/{node}"), VALUE))?;
        }
    }

    let numbers = format!("--numbers={}", plan.services);
    let conditions =
        format!("{} services of {SERVICE_NODES} nodes in turn; etcd: as many ranges and keys", plan.services);
    let compare = |what, kenger: &[&str], range: &str| {
        let grpc = ["grpc", "--method", "etcdserverpb.KV/Range", "--message", range, &numbers];
        let loads = Loads { what, conditions: &conditions, kenger, etcd: &[("gRPC", &grpc)] };
        loads.compare(lab, builds, etcd, plan)
    };

    let mut rows = compare("linearizable lookups", &["lookup", "--existing"], GRPC_RANGE)?;
    let serializable = format!("{GRPC_RANGE}{GRPC_SERIALIZABLE}");
    rows.extend(compare("stale lookups", &["lookup", "--existing", "--stale"], &serializable)?);
    Ok(rows)
}

/// Measures the limit that the HTTP stack and the load generator set for all other loads.
pub(crate) fn empty_requests(lab: &Lab, members: &Members<'_>, plan: &Plan) -> Result<Vec<Row>, String> {
    let targets = members.endpoints().join(",");
    let loads = Loads {
        what: "empty requests",
        conditions: "/healthz, without a token",
        kenger: &["http", "--path", "/healthz", "--targets", &targets],
        etcd: &[],
    };
    loads.compare(lab, &[(members, "")], None, plan)
}

impl Loads<'_> {
    /// The program of `lab` generates the load for all servers.
    fn compare(
        &self,
        lab: &Lab,
        builds: &[Build<'_>],
        etcd: Option<&Cluster<'_, Etcd>>,
        plan: &Plan,
    ) -> Result<Vec<Row>, String> {
        let duration = plan.run_time();
        let run = |endpoints: &[String], pids: &[u32], words: &[&str]| {
            bench(lab, endpoints, pids, &[words, &["--duration", &duration]].concat())
        };

        let mut ours = vec![Vec::new(); builds.len()];
        let mut theirs: Vec<_> = self.etcd.iter().map(|&(api, words)| (api, words, Vec::new())).collect();
        for _ in 0..plan.rounds {
            for ((members, _), runs) in builds.iter().zip(&mut ours) {
                runs.push(run(&members.endpoints(), &members.pids(), self.kenger)?);
            }
            let Some(etcd) = etcd else { continue };
            let targets = etcd.endpoints().join(",");
            for (_, words, runs) in &mut theirs {
                runs.push(run(
                    &etcd.endpoints(),
                    &etcd.pids(),
                    &[words, &["--targets", &targets][..]].concat(),
                )?);
            }
        }

        let conditions = format!(
            "64 connections, spread over three members; {}; {} × {duration}, interleaved",
            self.conditions, plan.rounds
        );
        let mut rows = Vec::new();
        for ((_, suffix), ours) in builds.iter().zip(&ours) {
            let row = || Row::new(format!("{}{suffix}", self.what), rate(ours));
            let Some(etcd) = etcd else {
                rows.push(row().cpu(cpu(ours)).conditions(&conditions));
                continue;
            };

            rows.extend(theirs.iter().map(|(api, _, runs)| {
                let ratios =
                    || ours.iter().zip(runs).map(|(ours, theirs)| ours.per_second() / theirs.per_second());
                let range =
                    format!("ratios from {:.2} to {:.2}", quantile(ratios(), 0.0), quantile(ratios(), 1.0));
                row()
                    .compared_with(format!("etcd {} {api} {}", etcd.version(), rate(runs)), median(ratios()))
                    .cpu(format!("{}; etcd {}", cpu(ours), cpu(runs)))
                    .conditions(format!("{conditions}; {range}"))
            }));
        }
        Ok(rows)
    }
}

fn rate(runs: &[BenchReport]) -> String {
    let p99_ms = median(runs.iter().map(|run| run.latency_ms("p99")));
    format!("{:.0}/s, p99 {p99_ms:.1} ms", median(runs.iter().map(BenchReport::per_second)))
}

/// Formats the CPU time of all members per operation.
fn cpu(runs: &[BenchReport]) -> String {
    format!("{:.0} µs", median(runs.iter().map(BenchReport::cpu_us)))
}
