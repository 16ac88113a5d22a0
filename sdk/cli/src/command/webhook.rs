//! The command `webhook`.

use std::path::Path;

use kenger_sdk::Client;
use kenger_types::webhook::{Format, WebhookSettings, WebhookStatus};
use kenger_types::{Invalid, parse};

use super::acme::read_roots;
use crate::args::{WebhookCommand, WebhookSetArgs};
use crate::error::CommandError;
use crate::input;
use crate::output::{Output, age};

const NONE: &str = "no webhook is set, except perhaps by the members' setting webhook_url";
const DELIVERED: &str = "the test message was delivered";

pub(super) async fn run(
    client: &Client,
    command: WebhookCommand,
    output: Output,
) -> Result<(), CommandError> {
    match command {
        WebhookCommand::Set(args) => {
            let settings = settings(&args).map_err(|error| CommandError::Usage(error.0))?;
            let status = client.set_webhook(&settings).await?;
            output.done(&status, || describe(&status))?;
            if args.test {
                client.test_webhook().await?;
                output.remark(DELIVERED);
            }
            Ok(())
        }
        WebhookCommand::Status => {
            let status = client.webhook_status().await?;
            output.answer(&status, || status.as_ref().map_or(NONE.to_owned(), describe) + "\n")
        }
        WebhookCommand::Test => output.done(&client.test_webhook().await?, || DELIVERED.to_owned()),
        WebhookCommand::Delete => {
            let deleted = client.delete_webhook().await?;
            output.done(&deleted, || if deleted.is_some() { "webhook deleted" } else { NONE }.to_owned())
        }
    }
}

fn settings(args: &WebhookSetArgs) -> Result<WebhookSettings, Invalid> {
    let url = if args.url == "-" { input::read(Path::new("-"))? } else { args.url.clone() };
    let mut settings = WebhookSettings::new(url, args.events.iter().flatten().copied().collect());
    settings.format = parse::keyword(&args.format, Format::CHOICES)
        .map_err(|error| Invalid(format!("--format: {error}")))?;
    settings.secret = args.secret_file.as_deref().map(input::read).transpose()?;
    settings.ca = args.receiver_ca.as_deref().map(read_roots).transpose()?;
    settings.delay_seconds = args.delay;
    Ok(settings)
}

fn describe(status: &WebhookStatus) -> String {
    let events = Vec::from_iter(status.events.iter().map(ToString::to_string)).join(" and ");
    let format =
        Format::CHOICES.iter().find(|(_, it)| *it == Some(status.format)).map_or("", |(name, _)| name);
    let signed = if status.signed { ", signed" } else { "" };
    format!(
        "{events} are sent to {} ({format}{signed}, delay {})",
        status.origin,
        age(status.delay_seconds.into())
    )
}
