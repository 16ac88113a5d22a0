//! The certificates of the gateways: their expiry, and why an order has failed.

use kenger_types::Timestamp;
use kenger_types::certificate::{CertificateList, CertificateState, CertificateStatus};
use maud::{Markup, html};

use crate::format::{join, relative_time};
use crate::language::Language;
use crate::list::{Column, table};
use crate::model::Viewer;

/// Maximum number of rows. Certificates that need attention come first, then those that expire first.
const SHOWN_MAX: usize = 20;

pub(crate) fn certificates(viewer: &Viewer, list: &CertificateList) -> Markup {
    let language = viewer.language;
    let mut sorted: Vec<_> = list.certificates.iter().collect();
    sorted.sort_by_key(|status| (!needs_attention(status), expiry(status).is_none(), expiry(status)));
    let more = sorted.len().saturating_sub(SHOWN_MAX);
    let columns = [
        Column::new(language.of("Certificate", "证书")),
        Column::new(language.of("State", "状态")),
        Column::new(language.of("Expires", "到期时间")).class("n"),
        Column::new(language.of("Details", "详情")),
    ];

    html! {
        h2 { (language.of("Certificates", "证书")) }
        @for warning in &list.warnings { p.bad { (warning) } }
        @if sorted.is_empty() { p.empty {
            (language.of("None yet. Order them automatically with ", "暂无。可用此命令自动申请：")) code { "kengerctl acme enable" }
        } }
        (table(columns, sorted.iter().take(SHOWN_MAX).map(|status| row(viewer, status))))
        @if more > 0 {
            p.quiet { (say!(language, "and {more} more; see `kengerctl cert list`", "另有 {more} 个，见 `kengerctl cert list`")) }
        }
    }
}

fn needs_attention(status: &CertificateStatus) -> bool {
    use CertificateState::{Expired, Expiring, Failing};
    matches!(status.state, Failing | Expiring | Expired) || !status.missing_on.is_empty()
}

fn expiry(status: &CertificateStatus) -> Option<Timestamp> {
    status.certificate.as_ref().map(|certificate| certificate.not_after)
}

fn row(viewer: &Viewer, status: &CertificateStatus) -> Markup {
    let language = viewer.language;
    let class = match status.state {
        _ if needs_attention(status) => "bad",
        CertificateState::Valid => "good",
        _ => "held",
    };
    let gateways = join(language, status.missing_on.iter().map(|name| name.as_str()));

    html! { tr {
        td { (status.name) }
        td.(class) { (state_text(language, status.state)) }
        td.n { @if let Some(time) = expiry(status) { (relative_time(viewer, time)) } @else { "–" } }
        td {
            @for note in status.last_error.iter().chain(&status.detail) { div { (note) } }
            @if !gateways.is_empty() { div { (say!(language, "the key is missing on {gateways}", "{gateways} 缺少私钥")) } }
        }
    } }
}

fn state_text(language: Language, state: CertificateState) -> String {
    let chinese = match state {
        CertificateState::Valid => "有效",
        CertificateState::Pending => "等待签发",
        CertificateState::Renewing => "续期中",
        CertificateState::Failing => "失败",
        CertificateState::Expiring => "即将过期",
        CertificateState::Expired => "已过期",
        CertificateState::Unused => "未使用",
        CertificateState::Ineligible => "无法自动签发",
        _ => return state.to_string(),
    };
    say!(language, "{state}", "{chinese}")
}

#[cfg(test)]
mod tests {
    use kenger_types::certificate::Source;

    use super::*;

    #[test]
    fn a_failing_certificate_is_shown_first_and_the_text_of_its_ca_is_escaped() {
        let status = |name: &str, state| CertificateStatus::new(name.to_owned(), Source::Acme, state);
        let mut failing = status("acme:shop.test", CertificateState::Failing);
        failing.last_error = Some("<script>".to_owned());
        let mut list = CertificateList::default();
        list.certificates = vec![status("other", CertificateState::Valid); SHOWN_MAX];
        list.certificates.push(failing);

        for (language, state, more) in
            [(Language::English, "failing", "and 1 more"), (Language::Chinese, "失败", "另有 1 个")]
        {
            let viewer = Viewer::reader(language);
            let html = certificates(&viewer, &list).into_string();
            assert!(
                html.contains(&format!(r#"<tbody><tr><td>acme:shop.test</td><td class="bad">{state}<"#)),
                "{html}"
            );
            assert!(html.contains("&lt;script&gt;") && html.contains(more), "{html}");
            assert!(!certificates(&viewer, &CertificateList::default()).into_string().contains("<table>"));
        }
    }
}
