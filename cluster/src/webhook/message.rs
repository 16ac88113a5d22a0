//! The content of a notification: a JSON object for programs, and plain text for chats.

use serde_json::{Value, json};

use crate::state::outbox::{Event, EventKind, Service};

/// Maximum length of each of the three lines of a message. Slack accepts 3,000 characters in a section.
const LINE_CHARS_MAX: usize = 900;

pub(super) fn object(event: &Event) -> Value {
    json!({
        "id": event.id.to_string(),
        "event": event.kind,
        "time": event.time,
        "rollout": event.id.rollout,
        "services": event.services,
        "step": event.step,
        "steps": event.steps,
        "by": event.by,
        "reason": event.reason,
        "text": text(event),
    })
}

/// Returns a message that starts with "Kenger", which can be the keyword that Feishu and DingTalk bots require.
pub(super) fn text(event: &Event) -> String {
    let Event { id, time, step, steps, by, reason, .. } = event;
    let position = match step {
        0 => "before the first step".to_owned(),
        _ => format!("at step {step} of {steps}"),
    };
    let what = match event.kind {
        EventKind::Started => format!("started by {by}"),
        EventKind::Blocked => format!("blocked {position}"),
        EventKind::RolledBack => format!("rolled back {position}"),
        EventKind::Aborted => format!("aborted {position}"),
        EventKind::Done => "done".to_owned(),
    };
    let service = |Service { ns, from, to }: &Service| format!("{ns} {} to {}", from.label(), to.label());
    let services = event.services.iter().map(service).collect::<Vec<_>>().join(", ");

    let lines = [&format!("Kenger rollout {what}: {services}"), reason, &format!("{time}, event {id}")];
    lines.iter().filter(|line| !line.is_empty()).map(|line| sanitize(line)).collect::<Vec<_>>().join("\n")
}

/// Reasons contain request paths, which any client can choose. Chats have no common escape syntax, so the characters
/// that form mentions, tags, entities and links are replaced with their full-width forms.
fn sanitize(line: &str) -> String {
    let line = line.replace("://", "：//").replace("](", "]（");
    let mut chars = line.chars().map(|c| match c {
        '@' => '＠',
        '<' => '＜',
        '>' => '＞',
        '&' => '＆',
        // Line separators and bidirectional controls.
        '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => ' ',
        _ if c.is_control() => ' ',
        _ => c,
    });

    let mut sanitized: String = chars.by_ref().take(LINE_CHARS_MAX).collect();
    sanitized.extend(chars.next().map(|_| '…'));
    sanitized
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_cannot_mention_link_or_add_lines() {
        assert_eq!(sanitize("GET /a/*: 500 from [::1]:80"), "GET /a/*: 500 from [::1]:80");
        assert_eq!(sanitize("/<!here>/@all/&lt;\n\u{202e}"), "/＜!here＞/＠all/＆lt;  ");
        assert_eq!(sanitize("/[a](https://b)"), "/[a]（https：//b)");
        assert_eq!(sanitize(&"长".repeat(5_000)), "长".repeat(LINE_CHARS_MAX) + "…");
    }
}
