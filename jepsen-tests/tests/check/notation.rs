//! The notation of the histories in `corpus/`: one record a line, times in milliseconds.
//!
//! ```text
//! run ttl=3000 floor.faults=1                                  timers and floor, instead of the defaults
//! 10-20 c1 m2 h1 register v=7 w=100 if=0 => id=1 mod=4 at=4    client 1, member 2, node h1; c, m and if are optional
//! 10-20 h1 weight w=5 => w=5 mod=6                             w=- restores the declared weight
//! 10-20 h1 read => absent                                      or mismatch=5, ok, notdone, unknown, unexpected
//! 25 w1@2 opened after=5 ns=a,b                                watcher 1 subscribes at member 2, with a filter
//! 25 w1 snapshot 5 | ns a mod=1 | h1 id=1 v=7 mod=4            also: bookmark 5, leader, ended
//! 26 w1 change 6 | put h1 registered v=7 ttl=60 | del h2 expired id=2
//! 26 w1 change 6 | ns a rollout=5 running step=1 share=20      to v2, in steps of 20 and 100%; seen=9: requests judged
//! 26 w1 change 6 event=7                                       with another event id; or noid, unreadable
//! 30 m1 state 6 final | h1 id=1 v=7 mod=6                      asked=20: the request was sent earlier
//! 30 m1 lead 2 1                                               member 1 reports term 2 and leader 1; - for none
//! 30 fault kill 1 m1,m2 begin                                  or end; with "unseen": without evidence
//! 30 process member 1 killed                                   or started, ready, exited, expected (an expected exit)
//! 9x 10-20 h1 weight w=# => unknown                            nine records, with the weights 0 to 8
//! 30-40 g1 proxied 200 h1:1                                    or: proxied 502, proxied error; failed_on=h2:1 after a retry
//! run workload=probes                                          a workload that checkers depend on
//! 30 impaired 1,2 begin                                        or end: these members do not count as healthy
//! 30-40 status 69                                              the exit code of `kengerctl cluster status`
//! 30-40 members from=1,2,3 to=1,2 down=2 done lacking=1 undone a change of the voters; all after `to` is optional
//! 30-40 catch-up 2 link=8                                      member 2 is behind, and its link needs 8 ms
//! 30-40 batch v=7 done=5                                       or unknown, or notdone; without v, it deletes the keys
//! 30-40 keys at=6 7@5,7@5,- linearizable                       values with their revisions; - is a missing key
//! 30-40 overload                                               of the test machine
//! ```

use std::sync::Arc;

use jepsen_tests::harness::with;
use jepsen_tests::history::{
    Action, Answer, BatchEvent, BatchOutcome, BatchRecord, CatchUpRecord, Fault, FeedItem, FeedRecord, Floor,
    HealthRecord, History, Key, LeaderRecord, MembershipRecord, Micros, Observed, Operation, Outcome, Phase,
    ProcessEvent, ProcessRecord, Proxied, Record, Run, StateRecord, StatusRecord, Timers,
};
use kenger_types::feed::{BookmarkEvent, Change, ChangeEvent, LeaderEvent, NodeCause, SnapshotEvent};
use kenger_types::rollout::{Evidence, Rollout, RolloutSettings};
use kenger_types::{
    ClusterId, MemberId, Metadata, Namespace, NamespaceId, Node, NodeId, NodeStatus, Revision, Timestamp,
};

const MS: Micros = 1_000;

fn default_run() -> Run {
    Run {
        command: "by hand".to_owned(),
        seed: 0,
        workloads: Vec::new(),
        nemeses: Vec::new(),
        members: 3,
        timers: Timers {
            node_ttl: 3_000 * MS,
            node_delete_after: 12_000 * MS,
            lease_tick: 100 * MS,
            election_timeout_max: 1_000 * MS,
        },
        floor: Floor::default(),
        began_unix_ms: None,
    }
}

/// Parses a history from lines with their numbers.
pub(crate) fn history(lines: &[(usize, String)]) -> History {
    let mut history = History { run: default_run(), records: Vec::new() };
    for (number, line) in lines {
        let words: Vec<&str> = line.split_whitespace().collect();
        if words[0] == "run" {
            words[1..].iter().for_each(|word| set(&mut history.run, word));
            continue;
        }
        let (times, line) = repeated(line);
        for turn in 0..times {
            let line = line.replace('#', &turn.to_string());
            let words: Vec<&str> = line.split_whitespace().collect();
            let record = record(*number * 1_000 + turn, &words);
            history.records.push(record.unwrap_or_else(|| panic!("line {number}: {line}")));
        }
    }
    history
}

/// Splits the `9x` off the line.
fn repeated(line: &str) -> (usize, &str) {
    let times = line.split_once("x ").and_then(|(times, line)| Some((times.parse().ok()?, line)));
    times.unwrap_or((1, line))
}

fn set(run: &mut Run, word: &str) {
    let (name, value) = word.split_once('=').unwrap();
    if name == "workload" {
        return run.workloads.push(value.to_owned());
    }
    let value: u64 = value.parse().unwrap();
    let place = match name {
        "ttl" => return run.timers.node_ttl = value * MS,
        "delete" => return run.timers.node_delete_after = value * MS,
        "floor.acknowledged" => &mut run.floor.acknowledged,
        "floor.acknowledged_per_key" => &mut run.floor.acknowledged_per_key,
        "floor.leader_changes" => &mut run.floor.leader_changes,
        "floor.faults" => &mut run.floor.faults,
        "floor.changes_per_watcher" => &mut run.floor.changes_per_watcher,
        "floor.proxied" => &mut run.floor.proxied,
        other => panic!("no setting {other}"),
    };
    *place = value;
}

fn record(number: usize, words: &[&str]) -> Option<Record> {
    let (first, rest) = words.split_first()?;
    if let Some((called, returned)) = first.split_once('-') {
        let times = (called.parse::<Micros>().ok()? * MS, returned.parse::<Micros>().ok()? * MS);
        return match rest[0].strip_prefix('g') {
            Some(gateway) if rest[1] == "proxied" => proxied(times, gateway.parse().ok()?, &rest[2..]),
            _ => observation(times, rest).or_else(|| operation(number, times, rest)),
        };
    }
    let at = first.parse::<Micros>().ok()? * MS;
    match rest[0] {
        "fault" => fault(at, &rest[1..]),
        "impaired" => {
            Some(Record::Health(HealthRecord { at, impaired: ids(rest[1]), phase: phase_of(rest[2]) }))
        }
        "process" => {
            let (event, process) = rest[1..].split_last()?;
            let event = match *event {
                "started" => ProcessEvent::Started,
                "ready" => ProcessEvent::Ready,
                "killed" => ProcessEvent::Killed,
                how => ProcessEvent::Exited { how: "status 1".to_owned(), is_expected: how == "expected" },
            };
            Some(Record::Process(ProcessRecord { at, process: process.join(" "), event }))
        }
        who if who.starts_with('w') => {
            let (watcher, member) = who[1..].split_once('@').unwrap_or((&who[1..], "1"));
            let (watcher, member) = (watcher.parse().ok()?, member.parse().ok()?);
            Some(Record::Feed(FeedRecord { at, watcher, member, item: feed_item(member, &rest[1..])? }))
        }
        who => {
            let member = who.strip_prefix('m')?.parse().ok()?;
            match rest[1] {
                "lead" => {
                    let leader = rest[3].parse().ok();
                    Some(Record::Leader(LeaderRecord { at, member, term: rest[2].parse().ok()?, leader }))
                }
                "state" => {
                    let revision = rest[2].parse().ok()?;
                    let (namespaces, nodes) = contents(revision, &rest[3..]);
                    let is_final = rest[3..].first() == Some(&"final");
                    Some(Record::State(StateRecord {
                        asked: value(rest, "asked")
                            .map_or(Some(at), |asked| Some(asked.parse::<Micros>().ok()? * MS))?,
                        at,
                        member,
                        revision,
                        namespaces,
                        nodes,
                        is_final,
                    }))
                }
                _ => None,
            }
        }
    }
}

fn observation((called, returned): (Micros, Micros), words: &[&str]) -> Option<Record> {
    let members = |name| value(words, name).map(ids).unwrap_or_default();
    Some(match words[0] {
        "status" => Record::Status(StatusRecord {
            called,
            returned,
            exit_code: words[1].parse().ok(),
            output: String::new(),
        }),
        "members" => Record::Membership(MembershipRecord {
            called,
            returned,
            command: "member".to_owned(),
            voters_before: members("from"),
            voters_after: members("to"),
            down: members("down"),
            is_done: words.contains(&"done"),
            lacking: members("lacking"),
            is_in_effect: words.contains(&"done") && !words.contains(&"undone"),
        }),
        "batch" | "keys" => {
            Record::Batch(BatchRecord { called, returned, member: 1, event: batch_event(words)? })
        }
        "overload" => Record::Overload(called..returned),
        "catch-up" => Record::CatchUp(CatchUpRecord {
            member: words[1].parse().ok()?,
            from: called,
            until: returned,
            link_time: number::<Micros>(words, "link")? * MS,
        }),
        _ => return None,
    })
}

fn batch_event(words: &[&str]) -> Option<BatchEvent> {
    if words[0] == "keys" {
        let entry = |text: &str| {
            text.split_once('@').map(|(value, at)| (value.parse().unwrap(), at.parse().unwrap()))
        };
        let entries = words[2].split(',').map(entry).collect();
        let is_linearizable = words.contains(&"linearizable");
        return Some(BatchEvent::Saw { revision: number(words, "at")?, entries, is_linearizable });
    }

    let outcome = match number(words, "done") {
        Some(revision) => BatchOutcome::Done { revision },
        None if words.contains(&"unknown") => BatchOutcome::Unknown,
        None => BatchOutcome::NotDone,
    };
    Some(BatchEvent::Wrote { value: number(words, "v"), outcome })
}

fn ids(list: &str) -> Vec<u64> {
    list.split(',').map(|id| id.parse().unwrap()).collect()
}

fn phase_of(word: &str) -> Phase {
    if word == "begin" { Phase::Begin } else { Phase::End }
}

/// Finds `name=value` among the words.
fn value<'a>(words: &[&'a str], name: &str) -> Option<&'a str> {
    words.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
}

fn number<T: std::str::FromStr>(words: &[&str], name: &str) -> Option<T> {
    value(words, name)?.parse().ok()
}

fn key(word: &str) -> Key {
    let (ns, host) = word.split_once('/').unwrap_or(("a", word));
    Key { ns: ns.to_owned(), host: host.to_owned(), port: 1 }
}

fn operation(line: usize, (called, returned): (Micros, Micros), words: &[&str]) -> Option<Record> {
    let arrow = words.iter().position(|word| *word == "=>")?;
    let (asked, answered) = (&words[..arrow], &words[arrow + 1..]);
    let numbered =
        |letter: char| asked.iter().find_map(|word| word.strip_prefix(letter)?.parse::<u32>().ok());
    let is_action = |word: &&str| ["register", "weight", "deregister", "read", "heartbeat"].contains(word);
    let at = asked.iter().position(is_action)?;
    let if_revision = number(asked, "if");
    let action = match asked[at] {
        "register" => Action::Register {
            weight: number(asked, "w").unwrap_or(100),
            value: number(asked, "v")?,
            if_revision,
        },
        "weight" => Action::SetWeight { weight: number(asked, "w"), if_revision },
        "deregister" => Action::Deregister { if_revision },
        "read" => Action::Read,
        _ => Action::Heartbeat,
    };
    Some(Record::Operation(Operation {
        process: numbered('c').unwrap_or(u32::try_from(line).unwrap() + 1_000),
        member: numbered('m').unwrap_or(1).into(),
        key: key(asked[at - 1]),
        outcome: outcome(&action, answered)?,
        action,
        called,
        returned,
    }))
}

fn outcome(action: &Action, words: &[&str]) -> Option<Outcome> {
    let reason = "by hand".to_owned();
    Some(match *words.first()? {
        "ok" => Outcome::Done(Answer::Nothing),
        "absent" if *action == Action::Read => Outcome::Done(Answer::Absent),
        "absent" => Outcome::Rejected(Answer::Absent),
        "mismatch" => Outcome::Rejected(Answer::Mismatch { current: None }),
        "notdone" => Outcome::NotDone { reason },
        "unknown" => Outcome::Unknown { reason },
        "unexpected" => Outcome::Unexpected { what: reason },
        word if word.starts_with("mismatch=") => {
            Outcome::Rejected(Answer::Mismatch { current: Some(number(words, "mismatch")?) })
        }
        _ => {
            let (declared, declared_value, set) = match action {
                Action::Register { weight, value, .. } => (*weight, Some(*value), None),
                Action::SetWeight { weight, .. } => (100, None, *weight),
                _ => (100, None, None),
            };
            let registered_weight = number(words, "rw").unwrap_or(declared);
            Outcome::Done(Answer::Node(Observed {
                id: number(words, "id").unwrap_or(1),
                value: number(words, "v").or(declared_value),
                weight: number(words, "w").or(set).unwrap_or(registered_weight),
                registered_weight,
                status: status(words),
                mod_revision: number(words, "mod")?,
                revision: number(words, "at"),
            }))
        }
    })
}

fn status(words: &[&str]) -> NodeStatus {
    if words.contains(&"offline") { NodeStatus::Offline } else { NodeStatus::Online }
}

fn fault(at: Micros, words: &[&str]) -> Option<Record> {
    let [name, number, members, phase, rest @ ..] = words else { return None };
    let members = members.split(',').map(|member| member[1..].parse().unwrap()).collect();
    Some(Record::Fault(Fault {
        at,
        name: (*name).to_owned(),
        number: number.parse().ok()?,
        members,
        phase: phase_of(phase),
        evidence: (!rest.contains(&"unseen")).then(|| "seen".to_owned()),
        detail: String::new(),
    }))
}

fn proxied((called, returned): (Micros, Micros), gateway: u32, words: &[&str]) -> Option<Record> {
    let status = words[0].parse().ok();
    Some(Record::Proxied(Proxied {
        called,
        returned,
        gateway,
        status,
        node: words.get(1).map(|node| (*node).to_owned()),
        failed_on: words.iter().find_map(|word| word.strip_prefix("failed_on=")).map(str::to_owned),
        error: status.is_none().then(|| "reset".to_owned()),
    }))
}

fn feed_item(member: u64, words: &[&str]) -> Option<FeedItem> {
    let revision = || Some(Revision(words.get(1)?.parse().ok()?));
    let id = number(words, "event").or(revision().map(|revision| revision.0));
    let id = id.filter(|_| !words.contains(&"noid"));
    let cluster_id = ClusterId(number(words, "cluster").unwrap_or(1));
    let groups = || words.iter().position(|word| *word == "|").map_or(&[] as &[_], |at| &words[at..]);
    let unreadable = words.contains(&"unreadable").then(|| "{".to_owned());
    let text = |body: serde_json::Value| unreadable.clone().unwrap_or_else(|| body.to_string());
    Some(match words[0] {
        "opened" => FeedItem::Opened {
            after: number(words, "after"),
            namespaces: value(words, "ns")
                .map(|ns| ns.split(',').map(str::to_owned).collect())
                .unwrap_or_default(),
        },
        "snapshot" => {
            let revision = revision()?;
            let (namespaces, nodes) = contents(revision.0, groups());
            let body = SnapshotEvent::new(cluster_id, revision, namespaces, nodes);
            FeedItem::Snapshot { id, body: text(serde_json::to_value(body).unwrap()) }
        }
        "change" => {
            let revision = revision()?;
            let changes = groups().split(|word| *word == "|").filter(|group| !group.is_empty());
            let changes = changes.map(|group| change(revision.0, group)).collect();
            let body = ChangeEvent::new(revision, changes);
            FeedItem::Change { id, body: text(serde_json::to_value(body).unwrap()) }
        }
        "bookmark" => {
            let revision = revision()?;
            let body = BookmarkEvent::new(cluster_id, revision, MemberId(member), None);
            FeedItem::Bookmark { id, body: text(serde_json::to_value(body).unwrap()) }
        }
        "leader" => {
            let body = LeaderEvent::new(cluster_id, "by hand".to_owned(), None);
            FeedItem::Leader { body: text(serde_json::to_value(body).unwrap()) }
        }
        _ => FeedItem::Ended { reason: "by hand".to_owned() },
    })
}

fn change(revision: u64, words: &[&str]) -> Change {
    let cause = || -> NodeCause { serde_json::from_value(words[2].into()).unwrap() };
    match words[0] {
        "ns" => Change::NamespacePut { namespace: namespace(revision, &words[1..]) },
        "nsdel" => {
            let namespace = namespace(revision, &words[1..]);
            Change::NamespaceDeleted { id: namespace.id, name: namespace.name }
        }
        "put" => Change::NodePut { cause: cause(), node: node(revision, &words[1..]) },
        _ => {
            let Node { id, ns, host, port, .. } = node(revision, &words[1..]);
            Change::NodeDeleted { cause: cause(), id, ns, host, port }
        }
    }
}

/// Namespaces and nodes, each after a `|`. If no namespace is given, there is `a` with revision 1.
fn contents(revision: u64, words: &[&str]) -> (Vec<Namespace>, Vec<Node>) {
    let groups = words.split(|word| *word == "|").skip(1);
    let (namespaces, nodes): (Vec<_>, Vec<_>) = groups.partition(|group| group[0] == "ns");
    let mut namespaces: Vec<_> = namespaces.iter().map(|words| namespace(revision, &words[1..])).collect();
    if namespaces.is_empty() && revision > 0 {
        namespaces.push(namespace(1, &["a"]));
    }
    (namespaces, nodes.iter().map(|words| node(revision, words)).collect())
}

/// The id comes from the first letter of the name: `a` is 1.
fn namespace(revision: u64, words: &[&str]) -> Namespace {
    let mod_revision = number(words, "mod").unwrap_or(revision);
    let id = NamespaceId(u64::from(words[0].as_bytes()[0] - b'a') + 1);
    with!(
        Namespace::new(id, words[0].parse().unwrap(), Timestamp::from_unix_ms(0), Revision(mod_revision)),
        rollout = number(words, "rollout").map(|id| Arc::new(rollout(Revision(id), words))),
        updated_at = Timestamp::from_unix_ms(mod_revision)
    )
}

/// A rollout from v1 to v2.
fn rollout(id: Revision, words: &[&str]) -> Rollout {
    let state = words.iter().find_map(|word| serde_json::from_value((*word).into()).ok()).unwrap();
    let mut evidence = Evidence::default();
    evidence.canary.requests = number(words, "seen").unwrap_or(0);
    Rollout {
        id,
        with: Vec::new(),
        from: "v1".parse().unwrap(),
        to: "v2".parse().unwrap(),
        steps: "20,100".parse().unwrap(),
        settings: RolloutSettings::default(),
        by: "by hand".to_owned(),
        state,
        step: number(words, "step").unwrap_or(0),
        share: value(words, "share").unwrap_or("0").parse().unwrap(),
        reason: String::new(),
        evidence,
        started_at: Timestamp::from_unix_ms(0),
        changed_at: Timestamp::from_unix_ms(0),
    }
}

/// The first word is the node's key.
fn node(revision: u64, words: &[&str]) -> Node {
    let key = key(words[0]);
    let mod_revision = number(words, "mod").unwrap_or(revision);
    let weight: i64 = number(words, "rw").unwrap_or(100);
    let metadata = [("v", "value"), ("version", "version")]
        .into_iter()
        .filter_map(|(word, key)| Some((key.to_owned(), value(words, word)?.to_owned())));
    let id = NodeId(number(words, "id").unwrap_or(1));
    let (ns, host, port) = (key.ns.parse().unwrap(), key.host.parse().unwrap(), 1_i64.try_into().unwrap());
    with!(
        Node::new(id, ns, host, port, Timestamp::from_unix_ms(0), Revision(mod_revision)),
        weight = number::<i64>(words, "w").unwrap_or(weight).try_into().unwrap(),
        registered_weight = weight.try_into().unwrap(),
        status = status(words),
        metadata = Metadata::try_from(metadata.collect::<std::collections::BTreeMap<_, _>>()).unwrap(),
        ttl_seconds = number::<i64>(words, "ttl").map(|seconds| seconds.try_into().unwrap()),
        updated_at = Timestamp::from_unix_ms(mod_revision)
    )
}
