//! The arguments of `webhook`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use kenger_types::parse;
use kenger_types::webhook::Topic;

use super::values::List;

#[derive(Debug, Subcommand)]
pub(crate) enum WebhookCommand {
    /// Set or replace the webhook, for all members and gateways
    Set(WebhookSetArgs),
    /// Show the webhook, without its secrets
    #[command(after_help = "Example: kengerctl webhook status")]
    Status,
    /// Send a test message
    #[command(after_help = "Example: kengerctl webhook test")]
    Test,
    /// Delete the webhook
    #[command(visible_alias = "rm", after_help = "Example: kengerctl webhook delete")]
    Delete,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kengerctl webhook set https://hooks.slack.com/services/T0/B0/SECRET --test
  kengerctl webhook set - --secret-file bot.secret --events problems")]
pub(crate) struct WebhookSetArgs {
    /// URL of the receiver; `-` reads it from standard input, which other processes cannot see
    pub(crate) url: String,
    /// Events to send: rollouts, problems
    #[arg(long, value_name = "KIND,…", default_value = "rollouts,problems", value_parser = parse::list::<Topic>)]
    pub(crate) events: Vec<List<Topic>>,
    /// Message format: json, slack, feishu, dingtalk or wecom. auto selects it by the host of the URL
    #[arg(long, default_value = "auto")]
    pub(crate) format: String,
    /// File with the signing secret for the json, feishu and dingtalk formats
    #[arg(long, value_name = "FILE")]
    pub(crate) secret_file: Option<PathBuf>,
    /// PEM file with the CA certificates of the receiver, if the system does not trust it
    #[arg(long, value_name = "FILE")]
    pub(crate) receiver_ca: Option<PathBuf>,
    /// Report a problem when it has lasted this long, and its end when it has been absent as long; at most 5m [default: 1m]
    #[arg(long, value_name = "TIME", value_parser = parse::seconds)]
    pub(crate) delay: Option<u32>,
    /// Then send a test message
    #[arg(long)]
    pub(crate) test: bool,
}
