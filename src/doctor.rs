//! `kenger doctor`: checks the machine and the connections of a member, before its first start or while it runs.

use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, ValueEnum};
use futures_util::future::join_all;
use kenger_cluster::config::{StaticMember, Timing};
use kenger_cluster::doctor::{self, DiskTest, Medium};
use kenger_cluster::{Env, Member, MemberConfig, PIN_FILE};
use kenger_deploy::process::exit;
use kenger_sdk::{Client, Error};
use kenger_types::ClusterId;
use kenger_types::cluster::DiskStatus;
use kenger_types::reason;
use kenger_types::trust::{self, Pin};
use nix::sys::resource::{Resource, getrlimit};
use serde::Serialize;
use tokio::time::{Instant, timeout};

use crate::serve::OPEN_FILES_RESERVED;
use crate::settings::{self, Arguments, ServeConfig};

/// A median sync that takes longer makes each write slow.
const SYNC_SLOW: Duration = Duration::from_millis(20);
/// No disk stores data in less time. A controller with a battery may need only a little more.
const SYNC_IMPOSSIBLE: Duration = Duration::from_micros(5);
/// With fewer places, a member refuses clients soon.
const CLIENTS_MIN: u64 = 1_000;
/// Clocks that NTP synchronizes differ by far less.
const CLOCK_DIFFERENCE_MAX: Duration = Duration::from_secs(1);
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// The round-trip time is the minimum of this many measurements.
const RTT_SAMPLES: usize = 3;
/// Round trips of the members' handshake with TLS, after the TCP connection is open.
const HANDSHAKE_ROUND_TRIPS: u32 = 4;

#[derive(Args)]
pub(crate) struct DoctorCommand {
    /// Output format
    #[arg(short, long, value_enum, ignore_case = true, default_value_t, value_name = "FORMAT")]
    output: Format,
    #[command(flatten)]
    settings: Arguments<settings::Member>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
enum Format {
    #[default]
    Table,
    Json,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Level {
    Ok,
    Warning,
    Problem,
}

/// The result of one check.
#[derive(Serialize)]
struct Finding {
    level: Level,
    /// The thing that was checked.
    subject: String,
    found: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    advice: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rtt_micros: Option<u128>,
}

impl Finding {
    fn ok(subject: impl Into<String>, found: String) -> Self {
        Self { level: Level::Ok, subject: subject.into(), found, advice: None, rtt_micros: None }
    }

    fn warning(subject: impl Into<String>, found: String, advice: &str) -> Self {
        Self { level: Level::Warning, advice: Some(advice.to_owned()), ..Self::ok(subject, found) }
    }

    fn problem(subject: impl Into<String>, found: String, advice: &str) -> Self {
        Self { level: Level::Problem, ..Self::warning(subject, found, advice) }
    }
}

/// Runs `kenger doctor`. The exit code is 0 if there is no problem.
pub(crate) fn run(command: &DoctorCommand) -> ExitCode {
    let config = match command.settings.load_or_exit("kenger doctor") {
        Ok(loaded) => loaded.config,
        Err(code) => return code,
    };
    let mut findings = disk(&config.member.data_dir);
    if let Err(error) = doctor::check_store(&config.member) {
        findings.push(Finding { level: Level::Problem, ..Finding::ok("store", error.to_string()) });
    }
    findings.push(open_files());
    match kenger_deploy::process::runtime::block_on(members(&config)) {
        Ok(of_members) => findings.extend(of_members),
        Err(error) => {
            findings.push(Finding::problem("runtime", error.to_string(), "check the limits of the process"));
        }
    }
    // Fails if the reader has closed the pipe.
    let _ = writeln!(io::stdout(), "{}", render(&findings, command.output));
    let has_problem = findings.iter().any(|finding| finding.level == Level::Problem);
    if has_problem { exit::PROBLEM } else { exit::OK }.into()
}

fn render(findings: &[Finding], format: Format) -> String {
    if format == Format::Json {
        return serde_json::to_string_pretty(findings).unwrap_or_default();
    }
    let lines = findings.iter().map(|Finding { level, subject, found, advice, .. }| {
        let level = match level {
            Level::Ok => "ok",
            Level::Warning => "warning",
            Level::Problem => "PROBLEM",
        };
        let advice = advice.as_ref().map_or_else(String::new, |advice| format!("\n{:24}{advice}", ""));
        format!("{level:8}  {subject:12}  {found}{advice}")
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Tests the data directory, or the directory in which it will be created.
fn disk(data_dir: &Path) -> Vec<Finding> {
    let absolute = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    let existing = absolute.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new("/"));
    let shown = existing.display();
    let DiskTest { medium, space, syncs } = match doctor::test_disk(existing) {
        Ok(tested) => tested,
        Err(error) => {
            let advice = match error.kind() {
                io::ErrorKind::StorageFull => "free up space: the member stops when its disk is full",
                _ => "run this as the user that runs the member, and check the permissions",
            };
            return vec![Finding::problem("disk", format!("{shown} cannot be written to: {error}"), advice)];
        }
    };
    let (median, longest) = (syncs[syncs.len() / 2], syncs[syncs.len() - 1]);
    let found = format!("{shown}: a sync takes {median:.1?}, at most {longest:.1?}");
    let sync = match medium {
        Medium::Memory => {
            let advice = "all data is lost when the machine restarts: use a directory on a disk";
            Finding::problem("disk", format!("{shown} is in memory"), advice)
        }
        Medium::Network => {
            let advice =
                "use a local disk: network file systems lose writes that they have confirmed, and are slow";
            Finding::warning("disk", format!("{found}, on a network file system"), advice)
        }
        Medium::Disk if median < SYNC_IMPOSSIBLE => {
            let advice = "no disk is that fast: a cache without a battery may lose confirmed writes in a power failure";
            Finding::warning("disk", found, advice)
        }
        Medium::Disk if median > SYNC_SLOW => {
            let advice = "each write waits for a sync: use a local SSD, or move other programs away";
            Finding::warning("disk", found, advice)
        }
        Medium::Disk => Finding::ok("disk", found),
    };
    let space =
        DiskStatus { free_bytes: space.free_bytes, total_bytes: space.total_bytes, sync_micros: None };
    let found = format!("{} MB of {} MB are free", space.free_bytes >> 20, space.total_bytes >> 20);
    let space = if space.is_nearly_full() {
        Finding::warning("space", found, reason::free_up_space().text())
    } else {
        Finding::ok("space", found)
    };
    vec![sync, space]
}

/// A member raises its own limit to the hard one.
fn open_files() -> Finding {
    let max = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(_, hard)| hard);
    let clients = max.saturating_sub(OPEN_FILES_RESERVED as u64);
    let found = format!("the limit is {max}, enough for {clients} clients");
    if clients < CLIENTS_MIN {
        let advice = "raise it with `ulimit -n`, `LimitNOFILE=` (systemd) or `--ulimit nofile=` (Docker)";
        return Finding::warning("open files", found, advice);
    }
    Finding::ok("open files", found)
}

/// Asks all configured members.
async fn members(config: &ServeConfig) -> Vec<Finding> {
    let ServeConfig { member, join, .. } = config;
    let own = Member::joined_as(&Env::system(), &member.data_dir).ok().flatten().map(|(_, cluster)| cluster);
    let others = member.members.iter().filter(|other| other.id != member.id);
    let others = join_all(others.map(|other| both_ports(member, other, own))).await;
    let joined = join_all(join.iter().map(|endpoint| api("join", endpoint.to_string(), Vec::new()))).await;
    others.into_iter().flatten().chain(joined).collect()
}

async fn both_ports(config: &MemberConfig, other: &StaticMember, own: Option<ClusterId>) -> Vec<Finding> {
    let subject = format!("member {}", other.id);
    let connected = timeout(ANSWER_LIMIT, Env::system().connect(&other.peer)).await;
    let is_closed = matches!(connected, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused);
    if own.is_none() && is_closed {
        let advice = "a new cluster begins when all its members run";
        return vec![Finding::warning(subject, format!("{} does not run yet", other.peer), advice)];
    }

    let mut findings = vec![peer(config, other, own).await];
    if findings[0].level == Level::Ok {
        findings.extend(measure_rtt(config, other).await.map(|rtt| judge_rtt(&subject, rtt, &config.timing)));
    }

    // A member that has joined its cluster knows the pin, so the check can connect as pinned clients do.
    let pins = trust::pin_file(config.data_dir.join(PIN_FILE)).unwrap_or_default();
    let scheme = if pins.is_empty() { "http" } else { "https" };
    findings.push(api(&subject, format!("{scheme}://{}", other.api), pins).await);
    findings
}

/// Times the members' handshake. The TCP handshake is left out, because a tunnel or sidecar proxy completes it locally.
async fn measure_rtt(config: &MemberConfig, other: &StaticMember) -> Option<Duration> {
    let env = Env::system();
    let mut connect_time = Duration::MAX;
    let mut total_time = Duration::MAX;
    for _ in 0..RTT_SAMPLES {
        let started = Instant::now();
        drop(timeout(ANSWER_LIMIT, env.connect(&other.peer)).await.ok()?.ok()?);
        connect_time = connect_time.min(started.elapsed());

        let started = Instant::now();
        doctor::ask_member(&env, config, other).await.ok()?;
        total_time = total_time.min(started.elapsed());
    }
    Some(total_time.saturating_sub(connect_time) / HANDSHAKE_ROUND_TRIPS)
}

/// The leader's lease, which the election timeouts determine, should last for two round trips.
fn judge_rtt(subject: &str, rtt: Duration, timing: &Timing) -> Finding {
    let found = format!("the round-trip time (RTT) is {rtt:.1?}");
    let finding = if 2 * rtt > timing.election_timeout_min || 4 * rtt > timing.election_timeout_max {
        let min_ms = (3 * rtt).max(timing.election_timeout_min).as_millis().next_multiple_of(100);
        let advice = format!(
            "too long for the election timeouts: set election_timeout_min to {min_ms}ms and election_timeout_max to \
             {}ms on all members",
            2 * min_ms
        );
        Finding::warning(subject, found, &advice)
    } else {
        Finding::ok(subject, found)
    };
    Finding { rtt_micros: Some(rtt.as_micros()), ..finding }
}

/// Asks a member. `own` is the cluster of this member's data directory.
async fn peer(config: &MemberConfig, other: &StaticMember, own: Option<ClusterId>) -> Finding {
    let (subject, address) = (format!("member {}", other.id), &other.peer);
    match doctor::ask_member(&Env::system(), config, other).await {
        Ok(Some(cluster)) if own.is_some_and(|own| own != cluster) => {
            let advice = "only one of them is the right cluster: a member of the other one needs an empty data directory, or its \
                          right one";
            let own = own.map_or_else(String::new, |own| own.to_string());
            let found =
                format!("{address} responds, in cluster {cluster}; the data directory here belongs to {own}");
            Finding::problem(subject, found, advice)
        }
        Ok(Some(cluster)) => Finding::ok(subject, format!("{address} responds, in cluster {cluster}")),
        Ok(None) => Finding::ok(subject, format!("{address} responds, and waits for the first start")),
        Err(error) => {
            let advice = "start that member, and check its addresses, the firewall and the peer secret; if it was removed from the \
                          cluster, remove it from `members`";
            Finding::problem(subject, format!("{address} (listen_peer): {error}"), advice)
        }
    }
}

async fn api(subject: &str, url: String, pins: Vec<Pin>) -> Finding {
    let is_pinned = !pins.is_empty();
    let answer = async {
        let client = Client::builder().endpoints([&url]).pins(pins).timeout(ANSWER_LIMIT).build()?;
        let before = Env::system().unix_ms();
        let health = client.healthz(client.preferred()).await?;
        let after = Env::system().unix_ms();
        Ok(health.time.map(|time| time.unix_ms().abs_diff(before.midpoint(after))))
    };
    let describe = |error: Error| match error {
        Error::Unavailable { failures } | Error::Untrusted { failures } => {
            let reasons: Vec<_> = failures.into_iter().map(|failure| failure.reason).collect();
            format!("{url} (listen_api): {}", reasons.join(", "))
        }
        other => format!("{url} (listen_api): {other}"),
    };

    match answer.await {
        Err(error @ Error::Untrusted { .. }) if is_pinned => {
            let advice =
                "pinned clients cannot use this address; a proxy in front of it must pass TLS through";
            Finding::warning(subject, describe(error), advice)
        }
        Err(error @ Error::Untrusted { .. }) => Finding::warning(
            subject,
            describe(error),
            "joining needs no trusted certificate: it relies on the peer secret",
        ),
        Err(error) => Finding::problem(
            subject,
            describe(error),
            "start that member, and check its addresses and the firewall",
        ),
        Ok(Some(ms)) if Duration::from_millis(ms) > CLOCK_DIFFERENCE_MAX => {
            let advice = "synchronize the clocks (NTP). Tokens, sessions and invitations expire by the median of the members' \
                          clocks; certificate renewals, backups and the history use a single clock";
            Finding::warning(subject, format!("{url} responds; its clock differs by {ms} ms"), advice)
        }
        Ok(_) => Finding::ok(subject, format!("{url} responds; its clock agrees")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_rtt_that_is_too_long_for_the_election_timeouts_gets_a_warning_with_new_values() {
        let judge = |ms| judge_rtt("member 2", Duration::from_millis(ms), &Timing::default());
        assert!(judge(200).level == Level::Ok);

        let text = render(&[judge(310)], Format::Table);
        assert!(text.starts_with("warning") && text.contains("(RTT) is 310.0ms"), "{text}");
        assert!(text.contains("election_timeout_min to 1000ms and election_timeout_max to 2000ms"), "{text}");
    }
}
