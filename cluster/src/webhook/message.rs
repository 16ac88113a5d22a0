//! The messages about rollouts.

use kenger_outbound::webhook::Message;
use serde_json::json;

use crate::state::outbox::{Event, EventKind, Service};

pub(super) fn of_rollout(event: &Event) -> Message {
    let Event { id, kind, time, services, step, steps, by, reason } = event;
    let object = json!({
        "event": kind,
        "rollout": id.rollout,
        "services": services,
        "step": step,
        "steps": steps,
        "by": by,
        "reason": reason,
    });

    let position = match step {
        0 => "before the first step".to_owned(),
        _ => format!("at step {step} of {steps}"),
    };
    let what = match kind {
        EventKind::Started => format!("started by {by}"),
        EventKind::Blocked => format!("blocked {position}"),
        EventKind::RolledBack => format!("rolled back {position}"),
        EventKind::Aborted => format!("aborted {position}"),
        EventKind::Done => "done".to_owned(),
    };
    let service = |Service { ns, from, to }: &Service| format!("{ns} {} to {}", from.label(), to.label());
    let services = services.iter().map(service).collect::<Vec<_>>().join(", ");

    Message::new(id.to_string(), *time, &format!("rollout {what}: {services}"), reason, object)
}

#[cfg(test)]
mod tests {
    use kenger_types::{Revision, Timestamp};

    use super::*;
    use crate::state::outbox::EventId;

    #[test]
    fn json_has_the_verbatim_reason() {
        let service =
            Service { ns: "web".parse().unwrap(), from: "v1".parse().unwrap(), to: "v2".parse().unwrap() };
        let event = Event {
            id: EventId { revision: Revision(9), rollout: Revision(7) },
            kind: EventKind::RolledBack,
            time: Timestamp::from_unix_ms(1_000),
            services: vec![service],
            step: 1,
            steps: 3,
            by: "ci".to_owned(),
            reason: "GET /<!here> returned 500".to_owned(),
        };

        let text = "Kenger rollout rolled back at step 1 of 3: web v1 to v2\n\
                    GET /＜!here＞ returned 500\n\
                    1970-01-01T00:00:01.000Z, event 7-9";
        let expected = json!({
            "id": "7-9", "event": "rolled_back", "time": "1970-01-01T00:00:01.000Z", "rollout": 7,
            "services": [{ "ns": "web", "from": "v1", "to": "v2" }], "step": 1, "steps": 3, "by": "ci",
            "reason": "GET /<!here> returned 500", "text": text,
        });
        assert_eq!(of_rollout(&event).object, expected);
    }
}
