//! Tells an operator what the checks of a rollout leave out, and how to name it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use kenger_judge::{Pattern, StepReports};
use kenger_types::policy::{Policy, Protocol};
use kenger_types::reason::{self, Reason};
use kenger_types::rollout::{Evidence, Rollout};
use kenger_types::rollout_options::RolloutOptions;
use kenger_types::step_report::UncheckedPage;
use kenger_types::text::shell_word;
use kenger_types::{HealthPath, NamespaceName};

/// Fewer requests in the last step have hardly tried each page.
const CLIENT_REQUESTS_MIN: u64 = 100;

pub(super) struct Advice {
    pub(super) suggestion: Option<Reason>,
    checks_only_root: bool,
}

impl Advice {
    pub(super) fn new(
        ns: &NamespaceName,
        rollout: &Rollout,
        checks: &[HealthPath],
        policy: &Policy,
        reports: &StepReports,
    ) -> Self {
        let reports =
            reports.steps.iter().map(|(_, report)| report).filter(|report| report.rollout == rollout.id);
        let checks_only_root = matches!(checks, [only] if only.as_str() == "/")
            && policy.upstream.protocol != Some(Protocol::Tcp)
            && !reports.clone().any(|report| report.has_replays);

        // The flag replaces the policy's list. Services that are released together must have the same one.
        let defaults = policy.rollout_defaults().checks.unwrap_or_default();
        let kept = checks.iter().chain(&defaults).collect();
        let pages = reports.flat_map(|report| report.unchecked.iter().take(UncheckedPage::COUNT_MAX));
        let command = command(ns, &kept, pages).filter(|_| rollout.with.is_empty());
        Self { suggestion: command.map(reason::suggested_checks), checks_only_root }
    }

    /// Completes the verdict with which a rollout is done.
    pub(super) fn conclude(&self, mut verdict: Reason, evidence: &Evidence) -> Reason {
        if self.checks_only_root && evidence.canary.requests < CLIENT_REQUESTS_MIN {
            verdict = reason::little_tested(verdict);
        }
        self.suggestion.iter().cloned().fold(verdict, reason::with_suggestion)
    }
}

fn command<'a>(
    ns: &NamespaceName,
    kept: &BTreeSet<&HealthPath>,
    pages: impl Iterator<Item = &'a UncheckedPage>,
) -> Option<String> {
    // Each gateway may have another example of a pattern. Visitors choose the paths, and a backtick would end the quoted command.
    let mut by_pattern = BTreeMap::new();
    for page in pages.filter(|page| !kept.contains(&page.path) && !page.path.as_str().contains('`')) {
        let path = page.path.as_str();
        let pattern = (Pattern::new(b"GET", path.as_bytes()).as_str().to_owned(), path.contains('?'));
        by_pattern.entry(pattern).or_insert((0, &page.path)).0 += u64::from(page.reads);
    }

    let mut added = Vec::from_iter(by_pattern.into_values());
    added.sort_by_key(|(reads, _)| Reverse(*reads));
    added.truncate(RolloutOptions::CHECKS_MAX.saturating_sub(kept.len()).min(UncheckedPage::COUNT_MAX));

    let paths = kept.iter().copied().chain(added.iter().map(|(_, path)| *path));
    let flags = Vec::from_iter(paths.map(|path| format!("--check {}", shell_word(path.as_str()))));
    // Automatic rollouts check `/` anyway.
    (!added.is_empty() && flags != ["--check /"])
        .then(|| format!("kengerctl policy set {ns} {}", flags.join(" ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_keeps_the_checks_and_adds_what_fits() {
        let pages = [("/a?$(b)", 5), ("/posts/1", 3), ("/posts/2", 3), ("/`c`", 9), ("/0", 9)];
        let pages = pages.map(|(path, reads)| UncheckedPage::new(path.parse().unwrap(), reads));
        let beside = |count| {
            let kept = Vec::from_iter((0..count).map(|number| format!("/{number}").parse().unwrap()));
            command(&"shop".parse().unwrap(), &kept.iter().collect(), pages.iter())
        };

        assert_eq!(
            beside(1).unwrap(),
            "kengerctl policy set shop --check /0 --check /posts/1 --check '/a?$(b)'"
        );
        assert!(beside(7).unwrap().ends_with("--check /6 --check /posts/1"));
        assert_eq!(beside(8), None);

        let root = [UncheckedPage::new("/".parse().unwrap(), 9)];
        assert_eq!(command(&"shop".parse().unwrap(), &[].into(), root.iter()), None);
    }
}
