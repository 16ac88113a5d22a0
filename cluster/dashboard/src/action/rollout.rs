//! Changes of an active rollout.
//!
//! An open dialog is refreshed, but stays with the rollout, the step and the paths that it has shown first.

use kenger_types::api::{RolloutAccept, RolloutPromote, RolloutSelect, path};
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::{NamespaceName, Share};
use maud::html;

use super::obstacle::Obstacle;
use super::scope::{Dialog, Plan, Scope, json, words};
use crate::format::join;

impl Scope<'_> {
    /// Changes the active rollout. `None`: there is none, or no such action.
    pub(super) fn change_rollout(&self, name: &str) -> Option<Dialog> {
        let language = self.language;
        let ns = self.ns();
        let rollout = self.active_rollout()?;
        let Rollout { to, with, .. } = rollout;
        let new = to.label();

        let (path, title, effect) = match name {
            "pause" => (
                path::ROLLOUT_PAUSE,
                language.of("Pause the rollout", "暂停发布"),
                self.pause_effect(rollout),
            ),
            "resume" => (
                path::ROLLOUT_RESUME,
                language.of("Resume the rollout", "继续发布"),
                self.resume_effect(rollout),
            ),
            "promote" => {
                let (title, effect) = self.promotion(rollout);
                (path::ROLLOUT_PROMOTE, title, effect)
            }
            "abort" => (
                path::ROLLOUT_ABORT,
                language.of("Abort the rollout", "中止发布"),
                say!(language, "{new} gets no requests any more.", "{new} 不再接收请求。"),
            ),
            _ => return None,
        };
        let mut effects = vec![effect];
        effects.extend(self.block_effects(name, rollout));
        if !with.is_empty() {
            let others = join(language, with.iter().map(NamespaceName::as_str));
            effects.push(say!(
                language,
                "The same happens to {others}, which is released together with it.",
                "一起发布的 {others} 同样受影响。"
            ));
        }

        let body = RolloutSelect::new(ns.clone(), Some(rollout.id));
        let plan = Plan { effects, ..Plan::new(path, &body, words(["rollout", name, ns.as_str()])) };
        let dialog = match name {
            "promote" => self.pin_step(title, self.promote_from_seen_step(plan, rollout), rollout),
            "resume" => self.pin_step(title, plan, rollout),
            _ => Dialog { title: title.to_owned(), fields: html! {}, plan: Ok(plan) },
        };
        Some(pin_rollout(dialog, rollout))
    }

    fn has_planned_share(&self, rollout: &Rollout) -> bool {
        self.service.account().is_some_and(|account| account.share == Some(rollout.share))
    }

    fn pause_effect(&self, rollout: &Rollout) -> String {
        let ns = self.ns();
        let new = rollout.to.label();
        let share = rollout.share;
        match self.has_planned_share(rollout) {
            true => say!(
                self.language,
                "{new} keeps {share} of the requests to {ns}. If it fails, it is still rolled back.",
                "{new} 在 {ns} 的流量比例保持在 {share}；如果出错，仍会自动回滚。"
            ),
            false => say!(
                self.language,
                "No further step begins. If {new} fails, it is still rolled back.",
                "不再进入下一阶段；如果 {new} 出错，仍会自动回滚。"
            ),
        }
    }

    fn resume_effect(&self, rollout: &Rollout) -> String {
        match rollout.settings.manual {
            true => say!(
                self.language,
                "The pause ends. You still end each step.",
                "暂停结束，各阶段仍由你推进。"
            ),
            false => say!(
                self.language,
                "The pause ends. The rollout advances whenever a step passes.",
                "暂停结束，每通过一个阶段就自动推进。"
            ),
        }
    }

    /// Says what an action does not change about a rollout that cannot advance.
    fn block_effects(&self, action: &str, rollout: &Rollout) -> Vec<String> {
        let language = self.language;
        let step = rollout.step;
        let is_promotion = action == "promote";
        let changed = self.service.account().into_iter().flat_map(|account| account.paths_to_accept.keys());
        let changed = join(language, changed.map(NamespaceName::as_str));

        let mut effects = Vec::new();
        if is_promotion && rollout.state == RolloutState::Blocked {
            effects.push(say!(
                language,
                "Step {step} is blocked, and ends without having passed.",
                "第 {step} 阶段受阻，将在未通过的情况下结束。"
            ));
        }
        if changed.is_empty() {
            return effects;
        }

        if is_promotion && rollout.is_last_step() {
            effects.push(say!(
                language,
                "All visitors get the changed paths of {changed}, although nobody has accepted them.",
                "{changed} 有变化的路径尚未被接受，但所有访客都会访问到它们。"
            ));
        } else if is_promotion || action == "resume" {
            effects.push(say!(
                language,
                "This does not accept the changed paths of {changed}. While they block the rollout, the visitors of {changed} return to the old version.",
                "此操作不会接受 {changed} 有变化的路径。它们阻塞发布期间，{changed} 的访客会回到旧版本。"
            ));
        }
        effects
    }

    /// Returns the title and the effect of a promotion.
    fn promotion(&self, rollout: &Rollout) -> (&'static str, String) {
        let language = self.language;
        let ns = self.ns();
        let Rollout { from, to, step, steps, share, .. } = rollout;
        let [old, new] = [from.label(), to.label()];

        let effect = match steps.share(step + 1) {
            Some(next) if !self.has_planned_share(rollout) => say!(
                language,
                "The planned share of {new} becomes {next}. Like the current one, it may not take effect.",
                "{new} 的计划流量比例变为 {next}，但和当前的比例一样，可能不会生效。"
            ),
            Some(Share::ALL) => say!(
                language,
                "{new} immediately gets nearly all requests to {ns}. {old} keeps a few, to compare with.",
                "{new} 立即接收 {ns} 的几乎全部流量；{old} 保留少量用于对比。"
            ),
            Some(next) => say!(
                language,
                "{new} immediately gets {next} of the requests to {ns}, instead of {share}.",
                "{new} 在 {ns} 的流量比例立即从 {share} 提高到 {next}。"
            ),
            None => say!(
                language,
                "The rollout is done: {new} replaces {old}, and is not rolled back any more.",
                "发布完成：{new} 替换 {old}，之后不再自动回滚。"
            ),
        };
        let title = match steps.share(self.seen_step(rollout).saturating_add(1)) {
            Some(_) => language.of("Begin the next step", "进入下一阶段"),
            None => language.of("Complete the rollout", "完成发布"),
        };
        (title, effect)
    }

    /// Accepts the paths that had changed when the dialog was opened. `None`: there are none.
    pub(super) fn accept(&self, changed: &[String]) -> Option<Dialog> {
        let language = self.language;
        let rollout = self.active_rollout()?;
        let seen = self.field("paths").and_then(|paths| serde_json::from_str(paths).ok());
        let paths: Vec<String> = seen.unwrap_or_else(|| changed.to_vec());
        if paths.is_empty() {
            return None;
        }

        let mut body = RolloutAccept::new(self.ns().clone(), paths.clone());
        body.rollout = Some(rollout.id);
        let ns = self.ns();
        let effect = |name| {
            say!(language, "{name} of {ns} no longer blocks the rollout.", "{ns} 的 {name} 不再阻塞发布。")
        };
        let changed = self.service.account().into_iter().flat_map(|account| account.paths_to_accept.keys());
        let others = changed.filter(|other| *other != ns).map(|other| {
            say!(
                language,
                "The changed paths of {other} still block it.",
                "{other} 有变化的路径仍会阻塞发布。"
            )
        });
        let command = [&words(["rollout", "accept", self.ns().as_str()]), &paths[..]].concat();
        let plan = Plan {
            effects: paths.iter().map(effect).chain(others).collect(),
            ..Plan::new(path::ROLLOUT_ACCEPT, &body, command)
        };

        let title = language.of("Accept the changes", "接受这些变化").to_owned();
        let fields = html! { input type="hidden" name="paths" value=(json(&paths)); };
        Some(pin_rollout(Dialog { title, fields, plan: Ok(plan) }, rollout))
    }

    /// Returns `None` if the rollout that the viewer has seen has ended, even if another one is active.
    fn active_rollout(&self) -> Option<&Rollout> {
        let rollout =
            self.service.namespace.rollout.as_deref().filter(|rollout| rollout.state.is_active())?;
        self.field("rollout").is_none_or(|seen| seen == rollout.id.to_string()).then_some(rollout)
    }

    fn seen_step(&self, rollout: &Rollout) -> u8 {
        self.field("step").and_then(|step| step.parse().ok()).unwrap_or(rollout.step)
    }

    /// A second click after a lost response would otherwise end the next step.
    fn promote_from_seen_step(&self, mut plan: Plan, rollout: &Rollout) -> Plan {
        plan.command.push(format!("--from-step={}", self.seen_step(rollout)));
        plan.body = json(&RolloutPromote::new(self.ns().clone(), rollout));
        plan
    }

    /// Binds an action that ends a pause to the step that the viewer saw first, and to whether it was paused then.
    fn pin_step(&self, title: &str, plan: Plan, rollout: &Rollout) -> Dialog {
        let language = self.language;
        let step = self.seen_step(rollout);
        let is_paused = rollout.state == RolloutState::Paused;
        let was_paused = self.field("paused").and_then(|paused| paused.parse().ok()).unwrap_or(is_paused);
        let fields = html! {
            input type="hidden" name="step" value=(step);
            input type="hidden" name="paused" value=(was_paused);
        };

        let plan = if step != rollout.step {
            Err(say!(language, "Step {step} has already ended.", "第 {step} 阶段已经结束。"))
        } else if is_paused && !was_paused {
            Err(say!(language, "Someone has paused the rollout meanwhile.", "其他人刚刚暂停了这次发布。"))
        } else {
            Ok(plan)
        };
        Dialog { title: title.to_owned(), fields, plan: plan.map_err(Obstacle::Notice) }
    }
}

fn pin_rollout(mut dialog: Dialog, rollout: &Rollout) -> Dialog {
    if let Ok(plan) = &mut dialog.plan {
        plan.command.push(format!("--rollout={}", rollout.id));
    }
    let fields = html! { input type="hidden" name="rollout" value=(rollout.id); (dialog.fields) };
    Dialog { fields, ..dialog }
}
