//! Webhooks: receivers of notifications.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::policy::CaBundle;
use crate::resource::{Descriptor, Kind, Quota, Scope, Visibility};
use crate::{Invalid, Timestamp, parse};

pub(crate) mod paths {
    /// `GET`: a [`WebhookStatus`](super::WebhookStatus), or null.
    pub const WEBHOOK_STATUS: &str = "/api/webhook/status";
    /// `POST` [`WebhookSettings`](super::WebhookSettings), responds with a [`WebhookStatus`](super::WebhookStatus).
    pub const WEBHOOK_SET: &str = "/api/webhook/set";
    /// `GET`: the [`WebhookSettings`](super::WebhookSettings) with their secrets, or null. For gateways.
    pub const WEBHOOK_SETTINGS: &str = "/api/webhook/settings";
    /// `POST`: sends a test message.
    pub const WEBHOOK_TEST: &str = "/api/webhook/test";
    /// `POST`: removes the webhook.
    pub const WEBHOOK_DELETE: &str = "/api/webhook/delete";
}

/// By default, a problem starts when it has lasted this long, and ends when it has been absent as long.
pub const DELAY_DEFAULT_SECONDS: u32 = 60;
/// With a longer delay, the leader could forget a dead gateway before it is reported.
pub const DELAY_MAX_SECONDS: u32 = 300;

/// Body of `webhook/set`. `Debug` omits all fields.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, derive_more::Debug)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
#[debug("WebhookSettings {{ .. }}")]
pub struct WebhookSettings {
    /// Its path and query are secret.
    pub url: String,
    /// By default, the host of the URL decides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<Format>,
    /// Signs the messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// CA certificates to trust in addition to those of the system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<CaBundle>,
    /// The kinds of events to send; at least one.
    pub events: BTreeSet<Topic>,
    /// A problem starts when it has lasted this long, and ends when it has been absent as long. By default 60.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = DELAY_MAX_SECONDS))]
    pub delay_seconds: Option<u32>,
}

impl WebhookSettings {
    /// Describes an unsigned webhook.
    pub fn new(url: String, events: BTreeSet<Topic>) -> Self {
        Self { url, format: None, secret: None, ca: None, events, delay_seconds: None }
    }

    /// Returns [`WebhookSettings::delay_seconds`] or its default.
    pub fn delay(&self) -> Duration {
        Duration::from_secs(self.delay_seconds.unwrap_or(DELAY_DEFAULT_SECONDS).into())
    }
}

/// The cluster's webhook without its secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct WebhookStatus {
    /// The scheme, host and port of the URL.
    pub origin: String,
    /// The protocol in effect.
    pub format: Format,
    /// True if it has a signing secret.
    pub signed: bool,
    /// The kinds of events that it gets.
    pub events: BTreeSet<Topic>,
    /// See [`WebhookSettings::delay_seconds`].
    pub delay_seconds: u32,
    /// The last change of any setting.
    pub updated_at: Timestamp,
}

impl WebhookStatus {
    /// The name of the only resource of this kind.
    pub const RESOURCE: &str = "settings";

    /// Describes settings.
    pub fn new(settings: &WebhookSettings, origin: String, format: Format, updated_at: Timestamp) -> Self {
        Self {
            origin,
            format,
            signed: settings.secret.is_some(),
            events: settings.events.clone(),
            delay_seconds: settings.delay_seconds.unwrap_or(DELAY_DEFAULT_SECONDS),
            updated_at,
        }
    }
}

impl Kind for WebhookStatus {
    const NAME: &str = "webhook";
    const DESCRIPTOR: Descriptor =
        Descriptor::new(Scope::Cluster, Visibility::Private, Quota { count: 1, bytes: 8 << 10 });
}

/// A kind of events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "WebhookTopic")]
#[non_exhaustive]
pub enum Topic {
    /// A rollout starts, is blocked or ends.
    Rollouts,
    /// A [problem](crate::problem) starts or ends.
    Problems,
}

impl FromStr for Topic {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        parse::keyword(text, &[("rollouts", Self::Rollouts), ("problems", Self::Problems)])
    }
}

impl fmt::Display for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Rollouts => "rollouts",
            Self::Problems => "problems",
        })
    }
}

/// The protocol of a receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "WebhookFormat")]
#[non_exhaustive]
pub enum Format {
    /// A JSON object for programs.
    Json,
    /// An incoming webhook of Slack.
    Slack,
    /// A custom bot of Feishu or Lark.
    Feishu,
    /// A custom robot of DingTalk, or a group robot of WeCom, which has the same protocol.
    DingTalk,
}

impl Format {
    /// The names in settings and flags. `auto` stands for [`Format::for_host`].
    pub const CHOICES: &[(&str, Option<Self>)] = &[
        ("auto", None),
        ("json", Some(Self::Json)),
        ("slack", Some(Self::Slack)),
        ("feishu", Some(Self::Feishu)),
        ("dingtalk", Some(Self::DingTalk)),
        ("wecom", Some(Self::DingTalk)),
    ];

    /// Selects the format by the host of the URL.
    pub fn for_host(host: &str) -> Self {
        match host.trim_end_matches('.') {
            "hooks.slack.com" => Self::Slack,
            "open.feishu.cn" | "open.larksuite.com" => Self::Feishu,
            "oapi.dingtalk.com" | "oapi.dingtalk.io" | "qyapi.weixin.qq.com" => Self::DingTalk,
            _ => Self::Json,
        }
    }
}
