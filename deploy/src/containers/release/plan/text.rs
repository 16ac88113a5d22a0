//! A plan as users read it.

use super::role::{Part, Reason, Role};
use super::step::{Action, Need, ONE_SHOTS_WAIT_MAX, Step};
use super::{Change, Decision, Dependant, Goal, Note, Plan, Reaction, WayBack};
use crate::containers::release::project::definition::Order;

impl Decision {
    pub(crate) fn text(&self) -> Vec<Note> {
        match self {
            Self::Nothing(reason) => vec![Note::Plain(reason.clone())],
            Self::Act(plan) => {
                let lines = [vec![plan.headline()], plan.services(), plan.steps()].concat();
                let lines = lines.into_iter().chain(plan.way_back());
                lines.map(Note::Plain).chain(plan.notes.iter().cloned()).collect()
            }
        }
    }
}

impl Plan {
    fn headline(&self) -> String {
        let Change { service, namespace, version, order, reason, old, .. } = &self.change;
        let effect = match order {
            _ if old.is_empty() => "",
            Order::StartFirst => ". The versions overlap",
            Order::StopFirst => ". Requests wait, without a canary",
        };
        match self.goal {
            Goal::Release => format!("{service}: {order}, because {reason}{effect}"),
            Goal::Withdrawal => format!("{service}: {version} has lost its rollout since the last command"),
            Goal::Rollback(_) if self.change.is_idle() => format!("{service}: {version} runs already"),
            Goal::Rollback(_) => format!("rolling back to {namespace} {version}, {order}, because {reason}"),
        }
    }

    fn services(&self) -> Vec<String> {
        let rows =
            self.parts.iter().map(|(name, part)| [name.clone(), role(*part), reason(part.reason).to_owned()]);
        section("Other services:", table(&Vec::from_iter(rows)))
    }

    fn steps(&self) -> Vec<String> {
        let mut steps = Vec::from_iter(self.steps.before_verdict().filter_map(|step| self.describe(step)));
        match self.goal {
            Goal::Withdrawal => steps.push(format!("drain and remove {}", self.change.new.join(", "))),
            _ if self.steps.has_canary => steps.push("compare the versions in a rollout".to_owned()),
            _ if self.change.order == Order::StartFirst && !self.change.old.is_empty() => {
                steps.push(format!("give {} all requests", self.change.version));
            }
            _ => {}
        }
        steps.extend(self.steps.clean_up.iter().filter_map(|step| self.describe(step)));
        section("Steps:", (1..).zip(steps).map(|(number, step)| format!("{number:>3}. {step}")).collect())
    }

    /// Returns `None` for a step that users do not notice.
    fn describe(&self, step: &Step) -> Option<String> {
        let Change { service, version, order, replicas, old, .. } = &self.change;
        let old = old.join(", ");
        let update = if matches!(self.goal, Goal::Rollback(_)) { "restore" } else { "update" };

        Some(match step {
            Step::CreateBeside(_) | Step::TestMounts | Step::CountVisitors | Step::ExposeCanary => {
                return None;
            }
            Step::AwaitEarlierJobs(names) => format!("let {} end", names.join(", ")),
            Step::StopWorkers(names) => format!("stop {}, while {service} still serves", names.join(", ")),
            Step::HoldRequests if !self.change.needs_start => {
                format!("let new requests wait unless {service} is ready")
            }
            Step::HoldRequests => match self.dependants(|dependant| dependant.pause.is_some()) {
                Some(names) => format!("let new requests wait, also those for {names}"),
                None => "let new requests wait".to_owned(),
            },
            Step::DrainOld => format!("drain {old}"),
            Step::StopOld => format!("stop {old}"),
            Step::StopCompanions(names) => format!("stop {}", names.join(", ")),
            Step::StartDependency(Need { name, action: Action::Run | Action::Launch, .. }) => {
                format!("run {name}")
            }
            Step::StartDependency(Need { name, action: Action::Replace, .. }) => format!("update {name}"),
            Step::StartDependency(Need { name, .. }) => format!("start {name}"),
            Step::AwaitDependency(Need { name, dependency, .. }) => {
                format!(
                    "wait until {name} {}",
                    if dependency.is_job() { "has succeeded" } else { "is healthy" }
                )
            }
            Step::RunHooks => "run the pre_start hooks".to_owned(),
            Step::StartOneShots(names) => format!("start {}", names.join(", ")),
            Step::AwaitOneShots(names) => {
                format!(
                    "let {} end, for at most {} minutes",
                    names.join(", "),
                    ONE_SHOTS_WAIT_MAX.as_secs() / 60
                )
            }
            Step::ShieldCanary => "keep requests from the canary until its one-shots have ended".to_owned(),
            Step::Start => {
                let count = if *replicas == 1 { String::new() } else { format!("{replicas} replicas of ") };
                let place = match order {
                    _ if old.is_empty() => String::new(),
                    Order::StartFirst => format!(" beside {old}"),
                    Order::StopFirst => format!(" in place of {old}"),
                };
                format!("start {count}{service} {version}{place}")
            }
            Step::RestoreDependencies(names) | Step::BringAlong(names) | Step::Follow(names) => {
                format!("{update} {}", names.join(", "))
            }
            Step::AwaitReady => format!("wait until {service} is ready"),
            Step::ResumeDependants => {
                format!("restart {}", self.dependants(|dependant| dependant.is_restarted)?)
            }
            Step::Probation if self.judges => format!("test {version} while it serves"),
            Step::Probation => format!("see that {service} stays ready"),
            Step::RemoveOld if old.is_empty() => return None,
            Step::RemoveOld => format!("drain and remove {old}"),
            Step::WatchCompanions(names) => format!("watch {} for crashes", names.join(", ")),
            Step::RemoveJobs(names) => format!("remove {}", names.join(", ")),
            Step::WatchVisitors => "report the errors that visitors get".to_owned(),
        })
    }

    fn dependants(&self, is_meant: impl Fn(&&Dependant) -> bool) -> Option<String> {
        let names =
            Vec::from_iter(self.dependants.iter().filter(is_meant).map(|dependant| dependant.name.as_str()));
        (!names.is_empty()).then(|| names.join(", "))
    }

    fn way_back(&self) -> Option<String> {
        let (WayBack::Recorded { version, .. } | WayBack::Containers { version, .. }) = &self.way_back else {
            return None;
        };
        Some(match (self.change.order, self.reaction) {
            (Order::StartFirst, _) => format!("If it fails, {version} keeps serving"),
            (Order::StopFirst, Reaction::Return) => format!("If it fails, {version} returns"),
            (Order::StopFirst, Reaction::DeclaredReturn) => {
                format!(
                    "If it fails, {version} returns on the same data, because the file says `failure_action: rollback`"
                )
            }
            (Order::StopFirst, Reaction::Pause) => format!(
                "If it fails after it or a job has run, {version} stays stopped until you decide. If it is safe on the new data, let it return \
                 with `deploy: {{update_config: {{failure_action: rollback}}}}`"
            ),
        })
    }
}

fn role(part: Part) -> String {
    let role = match part.role {
        Role::Job => "job",
        Role::OneShot => "one-shot",
        Role::Worker => "worker",
        Role::Dependency => "dependency",
        Role::Sidecar => "sidecar",
        Role::LeftAlone | Role::Undeclared => return "left alone".to_owned(),
    };
    if part.changes { role.to_owned() } else { format!("{role}, kept") }
}

fn reason(reason: Reason) -> &'static str {
    match reason {
        Reason::AwaitedToComplete => "it is awaited with service_completed_successfully",
        Reason::AwaitedToBeHealthy => "it is awaited with service_healthy",
        Reason::RestartsAlways => "its restart policy keeps it up",
        Reason::RestartsNever => "its restart policy is no",
        Reason::Undeclared => "it has no declared role, so it must not change",
        Reason::InactiveProfile => "its profile is inactive",
        Reason::JoinsNamespaces => "it shares the network, processes or IPC of its host",
        Reason::Labelled => "it has its own release",
        Reason::OtherCode => "it has another image",
        Reason::PublishesPort => "it publishes a port, whose requests cannot wait",
        Reason::NeededByOldVersion => "the old version needs it during the overlap",
        Reason::NeededAndDown => "it is needed and down, so it starts as it is",
        Reason::Stopped => "it is stopped, and stays so",
        Reason::NeverCreated => "it has no container",
        Reason::ChangedWithRelease => "the last release has changed it",
        Reason::NotInRelease => "the last release has not replaced it",
        Reason::RunsTarget => "it runs that version already",
        Reason::Unrestorable => "its record, its image or a copied file is missing",
        Reason::RanWithRelease => "a rollback runs no job or one-shot",
    }
}

fn section(heading: &str, mut lines: Vec<String>) -> Vec<String> {
    if !lines.is_empty() {
        lines.insert(0, heading.to_owned());
    }
    lines
}

pub(crate) fn table(rows: &[[String; 3]]) -> Vec<String> {
    let [left, middle] =
        [0, 1].map(|column| rows.iter().map(|row| row[column].len()).max().unwrap_or_default());
    rows.iter().map(|[first, second, third]| format!("  {first:left$}  {second:middle$}  {third}")).collect()
}
