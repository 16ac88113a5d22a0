//! The start of a rollout, and changes of an active one.

use kenger_types::api::{RolloutAccept, RolloutPromote, RolloutRequest, RolloutSelect, path};
use kenger_types::name::version_label;
use kenger_types::rollout::{Rollout, Steps};
use kenger_types::split::OTHER_VERSIONS;
use kenger_types::{NamespaceName, ServiceVersion, Share};
use maud::html;

use super::scope::{Dialog, Plan, Scope, json, words};
use super::split::number;
use crate::format::join;

impl Scope<'_> {
    pub(super) fn start(&self) -> Dialog {
        let (language, ns) = (self.language, self.ns());
        let parts = self.parts(&self.weights(None));
        let old = parts.iter().filter(|(version, _)| Some(version.label()) != self.field("to"));
        let busiest =
            old.max_by(|(_, one), (_, other)| one.total_cmp(other)).map(|(version, _)| version.label());
        let from = self.field("from").or(busiest).unwrap_or_default();
        let steps = self.field("steps");
        let default_steps = self.policy.rollout.steps.as_ref().map(join_numbers);
        let again = self.field("again").is_some();
        let plan = self.rollout(from, steps, again);
        let fields = html! {
            label { (language.of("New version", "新版本")) " "
                input type="text" name="to" value=(self.field("to").unwrap_or_default()) list="versions" autofocus; }
            datalist id="versions" { @for version in self.service.versions.keys() { option value=(version) {} } }
            label { (language.of("Replaces", "替换")) " "
                select name="from" { @for version in self.service.versions.keys() {
                    @let label = version_label(version);
                    option value=(label) selected[from == label] { (label) }
                } } }
            label { (language.of("Steps in percent", "各阶段的百分比")) " "
                input type="text" name="steps" value=(steps.unwrap_or_default()) placeholder=(default_steps.as_deref().unwrap_or(language.of("by traffic", "按流量自动选择"))); }
            label { input type="checkbox" name="again" value="yes" checked[again];
                " " (language.of("Try a version again that has failed", "重试曾经失败的版本")) }
        };
        Dialog {
            title: say!(language, "Roll out a new version of {ns}", "发布 {ns} 的新版本"), fields, plan
        }
    }

    fn rollout(&self, from: &str, steps: Option<&str>, again: bool) -> Result<Plan, String> {
        let (language, ns) = (self.language, self.ns());
        let text = |error: kenger_types::Invalid| error.to_string();
        let missing = || {
            language.of(
                "Enter the new version, as its nodes register it.",
                "请输入新版本，与其节点注册的版本一致。",
            )
        };
        let to = ServiceVersion::from_label(self.field("to").ok_or_else(missing)?).map_err(text)?;
        let from = ServiceVersion::from_label(from).map_err(text)?;
        let steps = steps.map(str::parse::<Steps>).transpose().map_err(text)?;
        self.version_check().rollout(Some(&from), &to)?;
        let (new, old) = (to.label(), from.label());
        if new == old {
            return Err(say!(language, "{new} cannot replace itself.", "{new} 不能替换自己。"));
        }
        let parts = self.parts(&self.weights(None));
        let others =
            parts.iter().filter(|(version, part)| **part > 0.0 && **version != from && **version != to);
        let others: Vec<&str> = others.map(|(version, _)| version.label()).collect();
        let others = (!others.is_empty()).then(|| join(language, others));

        let mut body = RolloutRequest::new(ns.clone(), to.clone());
        body.from = Some(from.clone());
        body.steps.clone_from(&steps);
        body.again = again;
        let mut effective = body.clone();
        effective.apply_defaults(|_| self.policy.rollout_defaults())?;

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
        effects.extend(self.describe_settings(&effective));
        if !self.service.versions.contains_key(to.as_str()) {
            effects.push(say!(
                language,
                "Then start the nodes of {new}: they get no requests before their share.",
                "然后再启动 {new} 的节点：第一阶段开始前，它们不会收到请求。"
            ));
        }
        let warning = others.map(|others| {
            let split = self.service.namespace.split.as_ref();
            match split.is_some_and(|split| split.shares.of(OTHER_VERSIONS) == Share::NONE) {
                true => say!(
                    language,
                    "From now on, {others} gets no requests.",
                    "从现在起，{others} 不再接收请求。"
                ),
                false => say!(
                    language,
                    "During the rollout, {others} gets no requests.",
                    "发布期间，{others} 不接收请求。"
                ),
            }
        });
        let mut command = words(["rollout", "start", ns.as_str()]);
        command.extend([format!("--from={old}"), format!("--to={new}")]);
        command.extend(steps.iter().map(|steps| format!("--steps={}", join_numbers(steps))));
        command.extend(again.then(|| "--again".to_owned()));

        let warnings = warning.into_iter().collect();
        Ok(Plan { effects, warnings, ..Plan::new(path::ROLLOUT_START, &body, command) })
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

    /// Changes the active rollout. `None`: there is none, or no such action.
    pub(super) fn change_rollout(&self, name: &str) -> Option<Dialog> {
        let (language, ns) = (self.language, self.ns());
        let rollout = self.service.namespace.rollout.as_ref().filter(|rollout| rollout.state.is_active())?;
        let Rollout { from, to, step, steps, share, with, .. } = &**rollout;
        let (old, new) = (from.label(), to.label());
        let (path, title, effect) = match name {
            "pause" => (
                path::ROLLOUT_PAUSE,
                language.of("Pause the rollout", "暂停发布"),
                say!(
                    language,
                    "{new} keeps {share} of the requests to {ns}. If it fails, it is still rolled back.",
                    "{new} 在 {ns} 的流量比例保持在 {share}；如果出错，仍会自动回滚。"
                ),
            ),
            "resume" => (
                path::ROLLOUT_RESUME,
                language.of("Resume the rollout", "继续发布"),
                say!(
                    language,
                    "{new} gets more requests again, step by step.",
                    "{new} 的流量比例继续逐步提高。"
                ),
            ),
            "promote" => (
                path::ROLLOUT_PROMOTE,
                language.of("Begin the next step", "进入下一阶段"),
                match steps.share(step + 1) {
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
                },
            ),
            "abort" => (
                path::ROLLOUT_ABORT,
                language.of("Abort the rollout", "中止发布"),
                say!(language, "{new} gets no requests any more.", "{new} 不再接收请求。"),
            ),
            _ => return None,
        };
        let mut effects = vec![effect];
        if !with.is_empty() {
            let others = join(language, with.iter().map(NamespaceName::as_str));
            effects.push(say!(
                language,
                "The same happens to {others}, which is released together with it.",
                "一起发布的 {others} 同样受影响。"
            ));
        }
        let body = RolloutSelect { ns: ns.clone(), full: false };
        let plan = Plan { effects, ..Plan::new(path, &body, words(["rollout", name, ns.as_str()])) };
        if name == "promote" {
            return Some(self.pin_step(title, plan, rollout));
        }
        Some(Dialog { title: title.to_owned(), fields: html! {}, plan: Ok(plan) })
    }

    /// Accepts exactly the paths that the dialog lists. `None`: there are none.
    pub(super) fn accept(&self, paths: &[String]) -> Option<Dialog> {
        let language = self.language;
        let rollout = self.service.namespace.rollout.as_ref().filter(|rollout| rollout.state.is_active())?;
        let mut body = RolloutAccept::new(self.ns().clone(), paths.to_vec());
        body.rollout = Some(rollout.id);

        let effect = |name| say!(language, "{name} no longer holds the rollout.", "{name} 不再阻塞发布。");
        let command = [&words(["rollout", "accept", self.ns().as_str()]), paths].concat();
        let plan = Plan {
            effects: paths.iter().map(effect).collect(),
            ..Plan::new(path::ROLLOUT_ACCEPT, &body, command)
        };
        let title = language.of("Accept the changes", "接受这些变化").to_owned();
        (!paths.is_empty()).then(|| Dialog { title, fields: html! {}, plan: Ok(plan) })
    }

    /// Binds a promotion to the step that the viewer saw first. An open dialog is refreshed, so a second click after a lost
    /// response would otherwise end the next step.
    fn pin_step(&self, title: &str, mut plan: Plan, rollout: &Rollout) -> Dialog {
        let id = self.field("rollout").and_then(|id| id.parse().ok()).unwrap_or(rollout.id);
        let step = self.field("step").and_then(|step| step.parse().ok()).unwrap_or(rollout.step);
        let fields = html! {
            input type="hidden" name="rollout" value=(id.0);
            input type="hidden" name="step" value=(step);
        };

        plan.command.push(format!("--from-step={step}"));
        plan.body = json(&RolloutPromote::new(self.ns().clone(), rollout));
        let plan = match id == rollout.id && step == rollout.step {
            true => Ok(plan),
            false => Err(say!(self.language, "Step {step} has already ended.", "第 {step} 阶段已经结束。")),
        };
        Dialog { title: title.to_owned(), fields, plan }
    }
}

fn join_numbers(steps: &Steps) -> String {
    steps.iter().map(number).collect::<Vec<_>>().join(",")
}
