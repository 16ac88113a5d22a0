//! Requests and responses of each format. The expected signatures were computed with Python's `hmac`.

use super::*;

const TEXT: &str = "Kenger test\nGET /＜!here＞\n1970-01-01T00:00:01.000Z, event 7-9";

fn request(format: Format, secret: Option<&str>) -> (Post, Value) {
    let time = Timestamp::from_unix_ms(1_000);
    let message = Message::new("7-9".to_owned(), time, "test", "GET /<!here>", json!({ "event": "test" }));
    let post = format.request(&message, secret, Timestamp::from_unix_ms(1_700_000_000_500));
    let body = serde_json::from_str(&post.body).unwrap();
    (post, body)
}

#[test]
fn json_has_a_signature_of_the_body() {
    let (post, body) = request(Format::Json, Some("key"));
    let expected = json!({ "id": "7-9", "event": "test", "time": "1970-01-01T00:00:01.000Z", "text": TEXT });
    assert_eq!(body, expected);

    let signature = format!("sha256={:x}", hmac("key", &post.body));
    assert_eq!(post.headers, [("x-kenger-signature", signature), ("x-kenger-event-id", "7-9".to_owned())]);
}

#[test]
fn chats_get_plain_text() {
    let body = |format| request(format, None).1;
    assert_eq!(body(Format::Feishu), json!({ "msg_type": "text", "content": { "text": TEXT } }));
    assert_eq!(body(Format::DingTalk), json!({ "msgtype": "text", "text": { "content": TEXT } }));

    let slack = body(Format::Slack);
    assert_eq!((&slack["text"], &slack["mrkdwn"]), (&json!(TEXT), &json!(false)));
    assert_eq!(slack["blocks"][0]["text"], json!({ "type": "plain_text", "text": TEXT, "emoji": false }));
}

#[test]
fn the_robots_of_wecom_and_dingtalk_are_known_by_their_hosts() {
    for host in ["qyapi.weixin.qq.com", "oapi.dingtalk.io", "oapi.dingtalk.com", "oapi.dingtalk.com."] {
        assert_eq!(Format::for_host(host), Format::DingTalk, "{host}");
    }
    assert_eq!(Format::for_host("oapi.dingtalk.io.example"), Format::Json);
}

#[test]
fn a_long_text_fits_into_a_message_of_wecom() {
    let body: Value =
        serde_json::from_str(&dingtalk(&"测".repeat(900), None, Timestamp::from_unix_ms(0)).body).unwrap();
    assert_eq!(body["text"]["content"], "测".repeat(682));
}

#[test]
fn feishu_signs_in_the_body_and_dingtalk_in_the_query() {
    let (_, body) = request(Format::Feishu, Some("key"));
    assert_eq!(body["timestamp"], "1700000000");
    assert_eq!(body["sign"], "q6Oev4Wrs23QSZVkmQVsgFJ6N6asqz82R5NA5r3kxD0=");

    let (post, _) = request(Format::DingTalk, Some("key"));
    assert_eq!(post.query[0], ("timestamp", "1700000000500".to_owned()));
    assert_eq!(post.query[1], ("sign", "Oasrhi9GrBNNBXJP9vALnl4DaCgCFdUTjvcr0e6CoHY=".to_owned()));
}

#[test]
fn status_and_body_decide_whether_an_event_is_delivered() {
    for (format, status, body, expected) in [
        (Format::Json, 204, "", "delivered"),
        (Format::Json, 200, r#"{"code":200}"#, "delivered"),
        (Format::Json, 200, r#"{"errcode":0,"ok":true}"#, "delivered"),
        (Format::Json, 200, r#"{"errcode":40008,"errmsg":"invalid message type"}"#, "rejected"),
        (Format::Slack, 200, r#"{"ok":false,"error":"not_authed"}"#, "rejected"),
        (Format::Json, 307, "", "rejected"),
        (Format::Json, 503, "", "transient"),
        (Format::Slack, 200, "ok", "delivered"),
        (Format::Slack, 410, "channel_is_archived", "rejected"),
        (Format::Slack, 429, "", "transient"),
        (Format::Feishu, 200, r#"{"code":0}"#, "delivered"),
        (Format::Feishu, 200, r#"{"code":19021}"#, "rejected"),
        (Format::Feishu, 200, r#"{"code":11232}"#, "transient"),
        (Format::DingTalk, 200, r#"{"errcode":0}"#, "delivered"),
        (Format::DingTalk, 200, r#"{"errcode":"310000"}"#, "rejected"),
        (Format::DingTalk, 200, r#"{"errcode":410100}"#, "transient"),
        (Format::DingTalk, 200, r#"{"errcode":93000}"#, "rejected"),
        (Format::DingTalk, 200, r#"{"errcode":45009}"#, "transient"),
        (Format::DingTalk, 200, "<html>", "rejected"),
    ] {
        let actual = match format.check(&Response::builder().status(status).body(body.into()).unwrap()) {
            Ok(()) => "delivered",
            Err(failure) if failure.is_rejection => "rejected",
            Err(_) => "transient",
        };
        assert_eq!(actual, expected, "{format:?} {status} {body}");
    }

    let limited = Response::builder().status(429).header(RETRY_AFTER, "30").body(Vec::new()).unwrap();
    assert_eq!(Format::Slack.check(&limited).unwrap_err().retry_after, Duration::from_secs(30));
}
