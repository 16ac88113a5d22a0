//! The leader's log names the nodes that expire.

use serde_json::json;

use crate::support::Member;

fn register(member: &Member, port: u16, ttl_seconds: u32) {
    let node = json!({"ns": "shop", "host": "127.0.0.1", "port": port, "ttl_seconds": ttl_seconds});
    assert_eq!(member.post("/api/upstream/node/register", "geheim-a", &node), 200);
}

#[test]
fn the_log_names_only_the_silent_node() {
    let member = Member::start();
    for (port, ttl_seconds) in [(1, 600), (2, 1), (3, 600)] {
        register(&member, port, ttl_seconds);
    }

    let line = member.line("sent no heartbeat");
    assert!(line.contains(r#""nodes":"shop/127.0.0.1:2""#), "{line}");
}
