//! Settings of the webhook that receives the events of rollouts.

use kenger_cluster::outbound::webhook::{Endpoint, Webhook, parse_url, read_ca_file};
use kenger_types::parse::trim;
use kenger_types::webhook::Format;

use crate::settings::reader::{Reader, is_off, non_empty};

const URL: &str = "webhook_url";
const SECRET: &str = "webhook_secret";

pub(super) fn read(r: &mut Reader) -> Option<Webhook> {
    r.group("Webhook");
    let url = r
        .setting(URL)
        .help(
            "URL to notify when a rollout starts, is blocked or ends; off disables it. Set it on every \
             member. Flags are visible to other processes: prefer the variable or the file",
        )
        .secret()
        .reloaded()
        .optional("URL", |text| if is_off(text) { Ok(None) } else { parse_url(trim(text)).map(Some) });
    let format = r
        .setting("webhook_format")
        .help(
            "Message format: json, slack, feishu, dingtalk or wecom. auto selects it by the host of the URL",
        )
        .reloaded()
        .choice(Format::CHOICES, None);
    let secret = r
        .setting(SECRET)
        .help("Signing secret for the json, feishu and dingtalk formats")
        .secret()
        .reloaded()
        .optional("SECRET", |text| non_empty(trim(text)));
    let roots = r
        .setting("webhook_ca_file")
        .help("PEM file with CA certificates to trust in addition to those of the system")
        .reloaded()
        .optional("FILE", read_ca_file);

    if url.is_none() && (format.is_some() || secret.is_some() || roots.is_some()) {
        r.warnings.push(format!("the webhook is disabled because {URL} is not set"));
    }
    let url = url.flatten()?;

    let format = format.unwrap_or_else(|| Format::for_host(url.host_str().unwrap_or_default()));
    if format == Format::Slack && secret.is_some() {
        r.wrong(SECRET, "Slack webhooks are not signed; remove it");
    }
    let endpoint =
        Endpoint::new(url, roots).map_err(|error| r.conflict(URL, "webhook_ca_file", &error)).ok()?;
    Some(Webhook::new(endpoint, format, secret))
}
