//! The protocols of receivers: request bodies, signatures, and how responses report errors.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use hmac::digest::Output;
use hmac::{Hmac, Mac};
use hyper::Response;
use hyper::header::RETRY_AFTER;
use kenger_types::Timestamp;
use kenger_types::webhook::Format;
use serde_json::{Value, json};
use sha2::Sha256;

use super::endpoint::Post;
use super::message::Message;

/// WeCom's limit for a message. DingTalk accepts more.
const ROBOT_TEXT_BYTES_MAX: usize = 2_048;

/// A failed delivery attempt.
#[derive(Debug)]
pub struct Failure {
    /// Never quotes the response, which may echo the URL.
    pub message: String,
    /// The receiver is available but does not accept the request, so retries are unlikely to succeed.
    pub(super) is_rejection: bool,
    pub(super) retry_after: Duration,
}

impl Failure {
    pub(super) fn transient(message: String) -> Self {
        Self { message, is_rejection: false, retry_after: Duration::ZERO }
    }

    pub(super) fn rejection(message: String) -> Self {
        Self { is_rejection: true, ..Self::transient(message) }
    }
}

pub(super) trait Protocol {
    /// Returns the pause between requests that respects the receiver's rate limit.
    fn interval(self) -> Duration;

    /// Builds the request of one attempt. Signatures with a timestamp expire, so a retry needs a new one.
    fn request(self, message: &Message, secret: Option<&str>, now: Timestamp) -> Post;

    /// Checks that the receiver has accepted the event. Feishu, DingTalk and WeCom report errors with status 200.
    fn check(self, response: &Response<Vec<u8>>) -> Result<(), Failure>;
}

impl Protocol for Format {
    fn interval(self) -> Duration {
        match self {
            Self::Slack | Self::Feishu => Duration::from_secs(1),
            // More than 20 messages in a minute suspend a robot of DingTalk for ten minutes. WeCom has the same limit.
            Self::DingTalk => Duration::from_millis(3_100),
            _ => Duration::ZERO,
        }
    }

    fn request(self, message: &Message, secret: Option<&str>, now: Timestamp) -> Post {
        let mut post = match self {
            Self::Slack => slack(&message.text),
            Self::Feishu => feishu(&message.text, secret, now),
            Self::DingTalk => dingtalk(&message.text, secret, now),
            _ => generic(message, secret),
        };
        post.headers.push(("x-kenger-event-id", message.id.clone()));
        post
    }

    fn check(self, response: &Response<Vec<u8>>) -> Result<(), Failure> {
        check_status(response)?;
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let field = match self {
            Self::Feishu => "code",
            Self::DingTalk => "errcode",
            _ => return check_foreign_error(&body),
        };

        let Some(code) = number(&body[field]) else {
            return Err(Failure::rejection(format!("the response has no {field:?}; check webhook_format")));
        };
        let hint = match (self, code) {
            (_, 0) => return Ok(()),
            (Self::Feishu, 11_232) | (Self::DingTalk, -1 | 45_009 | 45_033 | 130_101 | 410_100) => {
                return Err(Failure::transient(format!("{field} {code}: busy or rate limited")));
            }
            (Self::Feishu, 19_021 | 19_022 | 19_024) | (Self::DingTalk, 310_000) => {
                "check webhook_secret, the clock, and the bot's keywords and IP allowlist"
            }
            _ => "check webhook_url and that the bot is enabled",
        };
        Err(Failure::rejection(format!("{field} {code}; {hint}")))
    }
}

/// Recognizes a robot that expects another format, as behind a relay or on a private host, and Slack's Web API.
fn check_foreign_error(body: &Value) -> Result<(), Failure> {
    match number(&body["errcode"]) {
        Some(code) if code != 0 => Err(Failure::rejection(format!("errcode {code}; check webhook_format"))),
        _ if body["ok"] == false => {
            Err(Failure::rejection(r#"the response has "ok": false; check webhook_url"#.to_owned()))
        }
        _ => Ok(()),
    }
}

fn number(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| value.as_str()?.parse().ok())
}

fn check_status(response: &Response<Vec<u8>>) -> Result<(), Failure> {
    let status = response.status();
    match status.as_u16() {
        200..300 => Ok(()),
        300..400 => Err(Failure::rejection(format!("status {status}; redirects are not followed"))),
        408 | 429 | 500.. => {
            // The delay-seconds form of RFC 9110, section 10.2.3.
            let seconds = response.headers().get(RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse().ok());
            let retry_after = Duration::from_secs(seconds.unwrap_or(0));
            Err(Failure { retry_after, ..Failure::transient(format!("status {status}")) })
        }
        _ => Err(Failure::rejection(format!("status {status}"))),
    }
}

fn generic(message: &Message, secret: Option<&str>) -> Post {
    let body = message.object.to_string();
    let signature = secret.map(|secret| ("x-kenger-signature", format!("sha256={:x}", hmac(secret, &body))));
    Post { headers: signature.into_iter().collect(), body, ..Post::default() }
}

/// The channel shows the block, in which Slack parses nothing. Push notifications show `text`.
fn slack(text: &str) -> Post {
    let body = json!({
        "text": text,
        "blocks": [{ "type": "section", "text": { "type": "plain_text", "text": text, "emoji": false } }],
        "mrkdwn": false,
        "unfurl_links": false,
        "unfurl_media": false,
    });
    Post { body: body.to_string(), ..Post::default() }
}

fn feishu(text: &str, secret: Option<&str>, now: Timestamp) -> Post {
    let mut body = json!({ "msg_type": "text", "content": { "text": text } });
    if let Some(secret) = secret {
        let seconds = now.unix_ms() / 1_000;
        body["timestamp"] = seconds.to_string().into();
        // Unlike DingTalk, Feishu uses this string as the key, and signs an empty message.
        body["sign"] = BASE64_STANDARD.encode(hmac(&format!("{seconds}\n{secret}"), "")).into();
    }
    Post { body: body.to_string(), ..Post::default() }
}

fn dingtalk(text: &str, secret: Option<&str>, now: Timestamp) -> Post {
    let text = &text[..text.floor_char_boundary(ROBOT_TEXT_BYTES_MAX)];
    let body = json!({ "msgtype": "text", "text": { "content": text } });
    let query = secret.map_or_else(Vec::new, |secret| {
        let ms = now.unix_ms();
        let sign = BASE64_STANDARD.encode(hmac(secret, &format!("{ms}\n{secret}")));
        vec![("timestamp", ms.to_string()), ("sign", sign)]
    });
    Post { query, body: body.to_string(), ..Post::default() }
}

#[expect(clippy::expect_used, reason = "HMAC accepts keys of any length")]
fn hmac(key: &str, message: &str) -> Output<Sha256> {
    let mac = Hmac::<Sha256>::new_from_slice(key.as_bytes()).expect("any key is valid");
    mac.chain_update(message).finalize().into_bytes()
}

#[cfg(test)]
mod tests;
