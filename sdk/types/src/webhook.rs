//! Webhooks: receivers of notifications.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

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
    /// A custom robot of DingTalk.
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
    ];

    /// Selects the format by the host of the URL.
    pub fn for_host(host: &str) -> Self {
        match host {
            "hooks.slack.com" => Self::Slack,
            "open.feishu.cn" | "open.larksuite.com" => Self::Feishu,
            "oapi.dingtalk.com" => Self::DingTalk,
            _ => Self::Json,
        }
    }
}
