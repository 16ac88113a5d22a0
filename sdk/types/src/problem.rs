//! The current problems of a cluster, each with its remedy.

use std::fmt;

use derive_more::{Display, From};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;
use crate::cluster::{ClusterStatus, MemberStatus, Outage};
use crate::reason::{self, Reason, code};

pub(crate) mod paths {
    /// `GET`: a [`ProblemList`](super::ProblemList).
    pub const CLUSTER_PROBLEMS: &str = "/api/cluster/problems";
}

/// Response of `cluster/problems`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema, From)]
#[non_exhaustive]
pub struct ProblemList {
    /// Sorted by subject, name and code.
    #[serde(default)]
    pub problems: Vec<Problem>,
}

/// Something that needs an operator. Subject, name and code identify it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Display)]
#[non_exhaustive]
#[display("{reason}\n  {remedy}")]
pub struct Problem {
    /// The kind of thing that has the problem.
    pub subject: Subject,
    /// Its name or id; empty for the cluster.
    pub name: String,
    /// What is wrong.
    #[serde(flatten)]
    pub reason: Reason,
    /// What to do.
    pub remedy: Reason,
    /// When the leader first saw it. Absent until it has lasted long enough for a notification.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
}

/// The kind of thing that has a [`Problem`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "ProblemSubject")]
#[non_exhaustive]
pub enum Subject {
    /// The cluster accepts no writes.
    Cluster,
    /// A member.
    Member,
    /// A gateway, a group of gateways, or another client that routes traffic.
    Gateway,
    /// A namespace.
    Namespace,
    /// A certificate of the gateways.
    Certificate,
    /// An issued token.
    Token,
    /// A webhook.
    Webhook,
    /// A labelled container, or its machine's agent.
    Container,
    /// A subject of a later release.
    #[serde(other)]
    Other,
}

/// The subject, name and code of a [`Problem`].
pub type ProblemKey = (Subject, String, String);

impl Problem {
    /// Describes a problem. If the reason quotes an error whose advice repeats the remedy, that advice is dropped.
    pub fn new(subject: Subject, name: impl fmt::Display, mut reason: Reason, remedy: Reason) -> Self {
        if let Some(advice) = repeated_advice(&reason, &remedy) {
            reason.drop_ending(&advice);
        }
        Self { subject, name: name.to_string(), reason, remedy, since: None }
    }

    /// Returns what stays the same while the problem lasts.
    pub fn key(&self) -> ProblemKey {
        (self.subject, self.name.clone(), self.reason.code().to_owned())
    }
}

/// Returns the reason's last clause if it names a command of the remedy, or if both advise a new token.
fn repeated_advice(reason: &Reason, remedy: &Reason) -> Option<String> {
    let clause = &reason.text()[reason.text().rfind("; ")?..];
    let mut commands = remedy.text().split('`').skip(1).step_by(2);
    let names_command = commands.any(|command| clause.contains(&format!("`{command}`")));
    let is_ended_token = reason.has(code::token_expired) || reason.has(code::token_revoked);
    (names_command || is_ended_token).then(|| clause.to_owned())
}

impl ClusterStatus {
    /// Returns the problems that the status shows.
    pub fn problems(&self) -> Vec<Problem> {
        let of_members = self.members.iter().flat_map(|member| {
            let findings = self.absence(member).into_iter().chain(warnings(member));
            findings.map(|(reason, remedy)| Problem::new(Subject::Member, member.id, reason, remedy))
        });
        self.outage_problem().into_iter().chain(of_members).collect()
    }

    /// Describes the [outage](ClusterStatus::outage).
    pub fn outage_problem(&self) -> Option<Problem> {
        let asked = self.member_id.0;
        let (reason, remedy) = match self.outage()? {
            Outage::SilentLeader(leader) => {
                (reason::leader_silent(leader.0, asked), reason::await_election())
            }
            Outage::Election => (reason::no_leader(asked), reason::await_election()),
            Outage::WaitsForOperator => (reason::not_joined(asked), reason::follow_instructions()),
            Outage::NotStarted { all } => {
                (reason::not_started(asked, all as u64), reason::start_all_members())
            }
            Outage::NoQuorum { reachable, all, silent } => {
                let silent = silent.iter().map(|member| format!("{} ({})", member.id, member.api));
                let silent = silent.collect::<Vec<_>>().join(", ");
                (reason::no_quorum(asked, reachable as u64, all as u64, silent), reason::restore_quorum())
            }
        };
        Some(Problem::new(Subject::Cluster, "", reason, remedy))
    }

    /// Returns why a member takes no part in the cluster, and the remedy.
    fn absence(&self, member: &MemberStatus) -> Option<(Reason, Reason)> {
        let id = member.id.0;
        if member.is_reachable() {
            return Some((reason::member_waits(id), reason::verbatim(member.problem.as_ref()?)));
        }

        let voters = || self.members.iter().filter(|member| member.voter);
        let is_at_risk = voters().filter(|member| member.is_reachable()).count() == voters().count() / 2 + 1;
        let remedy = match self.leader_id.filter(|_| self.outage().is_none()) {
            // Replacing a member needs a leader with a majority.
            None => reason::check_member(),
            Some(_) if is_at_risk && member.voter => reason::quorum_at_risk(reason::restart_member(id)),
            Some(_) => reason::restart_member(id),
        };
        Some((reason::member_down(id, &member.api, member.problem.as_deref().unwrap_or_default()), remedy))
    }
}

/// Returns the dangers for a member that works, each with its remedy.
fn warnings(member: &MemberStatus) -> Vec<(Reason, Reason)> {
    let id = member.id.0;
    let disk = member.disk.unwrap_or_default();
    let mut warnings = Vec::new();
    if disk.is_nearly_full() {
        let full = reason::disk_full(id, disk.free_bytes >> 20, disk.total_bytes >> 20);
        warnings.push((full, reason::free_up_space()));
    }
    if let Some(micros) = disk.sync_micros.filter(|_| disk.is_slow()) {
        warnings.push((reason::disk_slow(id, micros / 1_000), reason::use_faster_disk()));
    }

    // The released field repeats the above.
    let other = member.warning.as_deref().unwrap_or_default();
    let other = other.replace(&disk.warning().unwrap_or_default(), "");
    let other = other.trim_matches([';', ' ']);
    if !other.is_empty() {
        warnings.push((reason::member_warning(id, other), reason::read_member_log()));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::cluster::DiskStatus;

    /// Returns the problems of three members, of which the third has these fields.
    fn problems(leader: Option<u64>, third: &Value) -> Vec<Problem> {
        let member = |id| json!({"id": id, "role": "follower", "voter": true, "api": "a:1", "peer": "a:2"});
        let mut members = [1, 2, 3].map(member);
        members[2].as_object_mut().unwrap().extend(third.as_object().unwrap().clone());
        let status = json!({
            "cluster_id": "1".repeat(32), "member_id": 1, "leader_id": leader, "term": 1, "revision": 1,
            "members": members,
        });
        serde_json::from_value::<ClusterStatus>(status).unwrap().problems()
    }

    #[test]
    fn each_finding_of_the_status_is_listed_once() {
        let bad = DiskStatus { free_bytes: 1 << 20, total_bytes: 1 << 30, sync_micros: Some(200_000) };
        let good = DiskStatus { free_bytes: 1 << 29, sync_micros: Some(900), ..bad };
        let repeated = bad.warning().unwrap();
        for (leader, third, expected) in [
            (Some(1), json!({"disk": good}), ""),
            (None, json!({}), "no_leader"),
            (Some(1), json!({"role": "unreachable"}), "member_down"),
            (Some(3), json!({"role": "unreachable"}), "leader_silent member_down"),
            (Some(1), json!({"disk": bad, "warning": repeated}), "disk_full disk_slow"),
            (Some(1), json!({"disk": good, "warning": "other"}), "member_warning"),
            (
                Some(1),
                json!({"disk": bad, "warning": repeated + "; other"}),
                "disk_full disk_slow member_warning",
            ),
        ] {
            let found = problems(leader, &third);
            assert_eq!(Vec::from_iter(found.iter().map(|it| it.reason.code())).join(" "), expected);
        }
    }

    #[test]
    fn the_remedy_for_a_lost_disk_is_stated_once() {
        let cause = "it has another directory; if the old one is lost, run `kengerctl member replace 3`";
        let third = json!({"role": "unreachable", "problem": cause});
        // Without a leader, the remedy is another one.
        for leader in [Some(1), None] {
            let problem = problems(leader, &third).pop().unwrap();
            for text in [problem.to_string(), problem.reason.chinese() + &problem.remedy.chinese()] {
                assert_eq!(text.matches("member replace 3").count(), 1, "{text}");
                assert!(text.contains("it has another directory"), "{text}");
            }
        }
    }

    #[test]
    fn only_advice_that_repeats_the_remedy_is_dropped() {
        let keys = "denied; use `kengerctl token create NAME --role gateway --keys`";
        let account = "no account; run `kengerctl acme enable` again";
        let revoked = reason::token_revoked("ci", "noon");
        for (reason, remedy, ending) in [
            (reason::token_expired("ci", "noon"), reason::replace_token("ci"), "at noon"),
            (reason::token_rejected("::1", revoked), reason::replace_client_token(), "at noon"),
            (reason::gateway_lacks_keys("edge", 1_u8, keys), reason::grant_keys(), "denied"),
            (
                reason::certificate_missing("a", "private; use `kengerctl cert add`"),
                reason::provide_certificate(),
                "private",
            ),
            (reason::certificate_not_issued("a", account), reason::retry_order("a"), account),
            (reason::no_quorum(1_u8, 1_u8, 3_u8, "2, 3"), reason::restore_quorum(), "from 2, 3"),
        ] {
            let problem = Problem::new(Subject::Other, "", reason, remedy);
            assert!(problem.reason.text().ends_with(ending), "{problem}");
        }
    }

    #[test]
    fn a_problem_survives_json_and_so_does_one_of_a_later_release() {
        let problem = problems(Some(1), &json!({"role": "unreachable"})).remove(0);
        let mut json = json!(problem);
        assert_eq!((&json["code"], &json["args"]["member"]), (&json!("member_down"), &json!("3")));
        assert_eq!(json["remedy"]["code"], "quorum_at_risk");
        assert_eq!(serde_json::from_value::<Problem>(json.clone()).unwrap(), problem);

        json["subject"] = "later".into();
        assert_eq!(serde_json::from_value::<Problem>(json).unwrap().subject, Subject::Other);
    }
}
