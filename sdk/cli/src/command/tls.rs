//! The command `tls`.

use kenger_sdk::Client;
use kenger_types::api::tls::{CLIENT_MEMORY_SECONDS, MemberTls, RecentClient, TlsStatus};
use kenger_types::text::age;
use serde_json::json;

use crate::args::TlsCommand;
use crate::error::CommandError;
use crate::output::{Output, Table};

pub(super) async fn run(client: &Client, command: TlsCommand, output: Output) -> Result<(), CommandError> {
    match command {
        TlsCommand::Status => {
            let status = client.tls_status().await?;
            if !client.uses_tls() && !status.pins.is_empty() {
                output.remark("this response came in plaintext; take the pin from `kenger pin` on a member");
            }
            output.answer(&status, || describe(&status))
        }
        TlsCommand::Require { force } => {
            client.tls_require(force).await?;
            output.done(&json!({ "required": true }), || mode(true).to_owned())
        }
        TlsCommand::AllowPlaintext => {
            client.tls_allow_plaintext().await?;
            output.done(&json!({ "required": false }), || mode(false).to_owned())
        }
        TlsCommand::Rotate { force } => {
            let pin = client.tls_rotate(force).await?;
            output.done(&json!({ "pin": pin }), || format!("the new pin is {pin}"))?;
            output.remark(
                "give every client this pin, a new token or the new ca.pem; then run `kengerctl tls retire` if \
                 `tls status` shows an old pin",
            );
            Ok(())
        }
        TlsCommand::Retire { force } => {
            let pin = client.tls_retire(force).await?;
            output.done(&json!({ "retired": pin }), || format!("retired the CA with the pin {pin}"))
        }
    }
}

fn mode(required: bool) -> &'static str {
    if required { "TLS is required, except from loopback and for probes" } else { "plaintext is allowed" }
}

fn describe(status: &TlsStatus) -> String {
    let mut text = format!("mode:    {}\n", mode(status.required));
    for (label, pin) in ["pin:", "old pin:"].iter().zip(&status.pins) {
        text += &format!("{label:8} {pin}\n");
    }
    for member in &status.members {
        if let Some(expiry) = member.certificate_expires_at {
            text += &format!("member {}: tls_cert_file is valid until {expiry}\n", member.id);
        }
    }

    text += &clients("remote plaintext clients", status, |member| &member.plaintext_clients);
    if status.pins.len() > 1 {
        text += &clients("clients with the old pin", status, |member| &member.old_pin_clients);
    }
    for warning in &status.warnings {
        text += &format!("\nwarning: {warning}\n");
    }
    text
}

fn clients(title: &str, status: &TlsStatus, list: fn(&MemberTls) -> &[RecentClient]) -> String {
    let title = format!("{title} in the last {}", age(CLIENT_MEMORY_SECONDS));
    let of_members =
        status.members.iter().flat_map(|member| list(member).iter().map(|client| (client, member.id)));
    let mut clients: Vec<_> = of_members.collect();
    if clients.is_empty() {
        return format!("\nno {title}\n");
    }
    clients.sort();

    let or_dash = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
    let mut table = Table::new(&["ADDRESS", "TOKEN", "MEMBER", "LAST SEEN", "USER AGENT"]);
    for (client, member) in clients {
        table.row([
            client.address.map_or_else(|| "(others)".to_owned(), |address| address.to_string()),
            or_dash(&client.token),
            member.to_string(),
            client
                .disconnected_seconds
                .map_or_else(|| "connected".to_owned(), |ago| format!("{} ago", age(ago))),
            or_dash(&client.user_agent),
        ]);
    }
    format!("\n{title}:\n{}", table.render())
}
