//! The start of a rollout.

use std::cmp::Reverse;

use kenger_types::ServiceVersion;
use kenger_types::api::{RolloutRequest, path};
use kenger_types::name::version_label;
use kenger_types::rollout::{RolloutState, Steps};
use maud::html;

use super::conflict::ConflictCheck;
use super::fields::digest;
use super::obstacle::Obstacle;
use super::scope::{Dialog, Plan, Scope, version, words};
use super::split::number;
use crate::format::join;
use crate::language::Language;

/// The labels of the fields. Those with a flag name it, because the member's errors do.
struct Labels {
    to: &'static str,
    from: &'static str,
    steps: &'static str,
    manual: &'static str,
    again: &'static str,
}

impl Labels {
    fn new(language: Language) -> Self {
        Self {
            to: language.of("New version", "新版本"),
            from: language.of("Replaces (--from)", "替换（--from）"),
            steps: language.of("Steps in percent", "各阶段的百分比"),
            manual: language.of("Begin each step manually (--manual)", "手动推进每个阶段（--manual）"),
            again: language
                .of("Try a version again that has failed (--again)", "重试曾经失败的版本（--again）"),
        }
    }
}

impl Scope<'_> {
    pub(super) fn start(&self) -> Dialog {
        let language = self.language;
        let ns = self.ns();
        let labels = Labels::new(language);
        let default_from = self.old_version();
        let from =
            self.field("from").or(default_from.as_ref().map(ServiceVersion::label)).unwrap_or_default();
        let defaults = &self.details.policy.rollout;
        let default_steps = defaults.steps.as_ref().map(join_numbers);
        let check = self.split_check();

        // A selected version stays when its nodes leave.
        let mut versions: Vec<_> =
            self.service.versions.keys().map(|version| version_label(version)).collect();
        if !from.is_empty() && !versions.contains(&from) {
            versions.push(from);
        }

        let fields = html! {
            label { (labels.to) " "
                input type="text" name="to" value=(self.field("to").unwrap_or_default()) list="versions" autofocus; }
            datalist id="versions" { @for version in self.service.versions.keys() { option value=(version) {} } }
            label { (labels.from) " " select name="from" { @for version in versions {
                option id=(format!("from-{}", digest(version))) value=(version) selected[from == version] { (version) }
            } } }
            label { (labels.steps) " "
                input type="text" name="steps" value=(self.field("steps").unwrap_or_default())
                    placeholder=(default_steps.as_deref().unwrap_or(language.of("by traffic", "按流量自动选择"))); }
            label { input type="checkbox" name="again" value="yes" checked[self.field("again").is_some()]; " " (labels.again) }
            @if defaults.manual != Some(true) { label #manual {
                input type="checkbox" name="manual" value="yes" checked[self.field("manual").is_some()]; " " (labels.manual)
            } }
            (check.input(language))
        };
        let plan = self.start_request(from, &labels).and_then(|request| self.start_plan(request, &check));
        Dialog {
            title: say!(language, "Roll out a new version of {ns}", "发布 {ns} 的新版本"), fields, plan
        }
    }

    /// Returns the version with the most requests. Among equals, it is the winner of the last rollout, or else the oldest.
    fn old_version(&self) -> Option<ServiceVersion> {
        let weights = self.weights();
        let split = self.service.namespace.split.as_ref();
        let mut parts = split.map_or_else(|| weights.clone(), |split| split.shares.requests(&weights));
        parts.retain(|version, _| Some(version.label()) != self.field("to"));
        let most = parts.values().copied().max()?;
        parts.retain(|_, part| *part == most);

        let last = self.service.namespace.rollout.as_ref();
        let winner = last.map(|last| if last.state == RolloutState::Done { &last.to } else { &last.from });
        // Nodes restart, so their age decides only if the names do not.
        let are_numbered = parts.keys().all(|version| numbers(version).is_some());
        parts.into_keys().min_by_key(|candidate| {
            let first_node = self
                .details
                .nodes
                .iter()
                .filter(|node| version(node) == *candidate)
                .map(|node| node.id)
                .min();
            (Reverse(Some(candidate) == winner), numbers(candidate).filter(|_| are_numbered), first_node)
        })
    }

    fn start_request(&self, from: &str, labels: &Labels) -> Result<RolloutRequest, Obstacle> {
        let language = self.language;
        let Some(to) = self.field("to") else {
            return Err(Obstacle::Notice(say!(
                language,
                "Enter the new version, as its nodes register it.",
                "请输入新版本，与其节点注册的版本一致。"
            )));
        };

        let invalid = |label| move |error| Obstacle::in_field(label, &error);
        let to = ServiceVersion::from_label(to).map_err(invalid(labels.to))?;
        let from = ServiceVersion::from_label(from).map_err(invalid(labels.from))?;

        let mut request = RolloutRequest::new(self.ns().clone(), to);
        request.from = Some(from);
        request.steps =
            self.field("steps").map(str::parse::<Steps>).transpose().map_err(invalid(labels.steps))?;
        request.manual = self.field("manual").map(|_| true);
        request.again = self.field("again").is_some();
        Ok(request)
    }

    fn start_plan(&self, mut request: RolloutRequest, check: &ConflictCheck) -> Result<Plan, Obstacle> {
        let from = request.from.clone().unwrap_or_else(ServiceVersion::none);
        let mut effective = request.clone();
        effective.apply_defaults(|_| self.details.policy.rollout_defaults())?;

        let mut command = words(["rollout", "start", self.ns().as_str()]);
        command.extend([format!("--from={}", from.label()), format!("--to={}", request.to.label())]);
        command.extend(request.steps.iter().map(|steps| format!("--steps={}", join_numbers(steps))));
        command.extend(request.manual.map(|_| "--manual".to_owned()));
        command.extend(request.again.then(|| "--again".to_owned()));

        request.if_revision = Some(check.base());
        Ok(Plan {
            effects: self.start_effects(&from, &effective),
            has_conflict: check.has_conflict(),
            ..Plan::new(path::ROLLOUT_START, &request, command)
        })
    }

    /// `effective` has the defaults of the policy.
    fn start_effects(&self, from: &ServiceVersion, effective: &RolloutRequest) -> Vec<String> {
        let language = self.language;
        let ns = self.ns();
        let to = &effective.to;
        let [old, new] = [from, to].map(ServiceVersion::label);

        let shares = match &effective.steps {
            Some(steps) => join(language, steps.iter().map(|share| share.to_string())),
            None => language.of("up to 100%", "100%").to_owned(),
        };
        let mut effects = vec![
            say!(
                language,
                "{new} gets {shares} of the requests to {ns}, one step after the other, as long as it is no worse than {old}.",
                "只要 {new} 不比 {old} 差，它在 {ns} 的流量比例将依次提高到 {shares}。"
            ),
            say!(
                language,
                "If it fails, {old} gets its requests back within seconds.",
                "如果它出错，几秒内它的请求回到 {old}。"
            ),
        ];
        effects.extend(self.describe_settings(effective));
        if !self.service.versions.contains_key(to.as_str()) {
            effects.push(say!(
                language,
                "Then start the nodes of {new}: they get no requests before their share.",
                "然后再启动 {new} 的节点：第一阶段开始前，它们不会收到请求。"
            ));
        }
        effects
    }

    /// Describes the settings that the dialog has no fields for.
    fn describe_settings(&self, request: &RolloutRequest) -> Vec<String> {
        let language = self.language;
        let settings = request.settings();
        let seconds = settings.step_seconds;
        let mut sentences = vec![match settings.manual {
            true => {
                language.of("Each step lasts until you promote it.", "每个阶段都需要手动推进。").to_owned()
            }
            false => say!(language, "Each step takes at least {seconds} s.", "每个阶段至少 {seconds} 秒。"),
        }];

        let mut flags = request.options().flags();
        flags.extend(request.bake_seconds.map(|seconds| format!("--bake-time={seconds}s")));
        flags.extend(request.warm_up_seconds.map(|seconds| format!("--warm-up={seconds}s")));
        flags.extend(settings.quiet_ok.then(|| "--quiet-ok".to_owned()));
        flags.extend(settings.hold_new.then(|| "--hold-new".to_owned()));
        if !flags.is_empty() {
            let flags = flags.join(" ");
            sentences.push(say!(
                language,
                "The namespace's policy adds {flags}",
                "命名空间策略还会应用 {flags}"
            ));
        }
        sentences
    }
}

/// Returns the numbers of a version such as `v2`, `1.10.3` or `2026-01-02`; `None` for any other name.
fn numbers(version: &ServiceVersion) -> Option<Vec<u64>> {
    /// Git's short hashes are this long, and some have only digits.
    const HASH_LENGTH_MIN: usize = 7;

    let name = version.as_str();
    if name.len() >= HASH_LENGTH_MIN && name.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    name.trim_start_matches(['v', 'V']).split(['.', '-', '_']).map(|part| part.parse().ok()).collect()
}

fn join_numbers(steps: &Steps) -> String {
    steps.iter().map(number).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{example_node, example_rollout, example_service};
    use crate::{Fields, NamespaceDetails};

    #[test]
    fn among_equal_versions_the_old_one_is_the_last_winner_the_lowest_or_the_first() {
        for (versions, last, expected) in [
            (["v2", "v1"], None, "v1"),
            (["1.10", "1.9"], None, "1.9"),
            (["f3a9", "1234"], None, "f3a9"),
            (["9876543", "1234567"], None, "9876543"),
            (["v1", "v2"], Some(RolloutState::Done), "v2"),
        ] {
            let nodes = (1..).zip(versions).map(|(id, version)| example_node(id, version).node);
            let scope = Scope {
                language: Language::English,
                service: &example_service(last.map(example_rollout)),
                details: &NamespaceDetails { nodes: nodes.collect(), ..NamespaceDetails::default() },
                fields: &Fields::new(),
            };
            assert_eq!(scope.old_version().unwrap().as_str(), expected);
        }
    }
}
