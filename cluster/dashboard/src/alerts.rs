//! The top of each view: the cluster's problems, and the ineffective health checks of the services in the view.

use std::collections::BTreeSet;

use kenger_types::NamespaceName;
use kenger_types::gateway::{GatewayStatus, IneffectiveCheck};
use kenger_types::problem::Problem;
use maud::{Markup, html};

use crate::format::with_code;
use crate::language::Language;
use crate::model::{Figures, Viewer};

/// Maximum number of problems in one view.
const PROBLEMS_MAX: usize = 20;
/// Maximum number of ineffective health checks in one view.
const INEFFECTIVE_CHECKS_MAX: usize = 10;

/// Returns all warnings, the most important first. `only`: the namespace of the view, if it shows a single one.
pub(crate) fn alerts(viewer: &Viewer, figures: &Figures, only: Option<&NamespaceName>) -> Markup {
    let language = viewer.language;
    let mut texts: Vec<_> =
        figures.problems.iter().take(PROBLEMS_MAX).map(|it| describe(language, it)).collect();
    let more = figures.problems.len() - texts.len();
    if more > 0 {
        texts.push(say!(
            language,
            "`kengerctl cluster status` lists {more} more.",
            "另有 {more} 个问题，见 `kengerctl cluster status`。"
        ));
    }

    let checks = figures.gateways.iter().flat_map(|gateway| &gateway.diagnostics.ineffective_checks);
    let checks: BTreeSet<_> = checks.filter(|check| only.is_none_or(|ns| check.ns == *ns)).collect();
    texts.extend(checks.iter().take(INEFFECTIVE_CHECKS_MAX).map(|check| ineffective_check(language, check)));

    html! {
        @if texts.is_empty() { (summary(language, figures)) } @else {
            ul.alerts { @for text in texts { li { (with_code(&text)) } } }
        }
    }
}

fn ineffective_check(language: Language, check: &IneffectiveCheck) -> String {
    let IneffectiveCheck { ns, path, status, expected_status, .. } = check;
    say!(
        language,
        "Namespace {ns} has an {check}.",
        "{ns} 的健康检查无效：{path} 返回 {status} 而不是 {expected_status}，故障节点也可能通过检查。请确保该路径存在、\
         无需认证、不会重定向，或改用其他路径。Host（Django：ALLOWED_HOSTS）和状态码可用 `kengerctl policy set {ns}` 的 \
         `--health-host` 和 `--health-statuses` 设置。"
    )
}

/// Describes a cluster without problems.
fn summary(language: Language, figures: &Figures) -> Markup {
    let Some(status) = figures.cluster.as_ref().filter(|_| figures.are_gateways_current) else {
        return html! {};
    };
    let unable = figures.gateways.iter().filter(|gateway| gateway.status == GatewayStatus::Unable).count();
    let (members, gateways) = (status.members.len(), figures.gateways.len() - unable);
    html! { p.healthy {
        (say!(language, "All members ({members}) and gateways ({gateways}) are up.", "所有成员（{members}）和网关（{gateways}）运行正常。"))
        @if unable > 0 {
            " " (say!(
                language,
                "{unable} more read the nodes, but cannot report their traffic.",
                "另有 {unable} 个程序读取节点，但无法上报流量。"
            ))
        }
    } }
}

fn describe(language: Language, problem: &Problem) -> String {
    let [text, remedy] = [&problem.reason, &problem.remedy].map(|reason| {
        let mut sentence = language.reason(reason);
        if let Some(first) = sentence.get_mut(..1).filter(|_| language == Language::English) {
            first.make_ascii_uppercase();
        }
        sentence
    });
    say!(language, "{text}. {remedy}.", "{text}。{remedy}。")
}
