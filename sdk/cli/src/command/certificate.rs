//! The command `cert`.

use std::collections::BTreeSet;
use std::time::Duration;

use kenger_sdk::{Client, ResourceQuery};
use kenger_types::certificate::{
    Certificate, CertificateAdd, CertificateList, CertificateState, CertificateStatus, Source,
};
use kenger_types::gateway::{Gateway, WithDiagnostics};
use kenger_types::resource::{Kind, ResourceName};
use kenger_types::route::{Route, RouteKey};
use kenger_types::text::since;
use kenger_types::{GatewayName, NamespaceName, Timestamp};
use tokio::time::{Instant, sleep};

use super::gateway::{unconfirmed, wait_for_routes};
use crate::args::{CertAddArgs, CertCommand};
use crate::confirm::confirm;
use crate::error::CommandError;
use crate::output::{Output, Table, abbreviated};
use crate::{clock, input};

const ORDER_WAIT_MAX: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// `-o wide` shows all.
const HOSTS_SHOWN_MAX: usize = 3;

pub(super) async fn run(client: &Client, command: CertCommand, output: Output) -> Result<(), CommandError> {
    match command {
        CertCommand::Add(args) => add(client, args, output).await,
        CertCommand::List => list(client, output).await,
        CertCommand::Renew { host, wait } => renew(client, &host, wait, output).await,
        CertCommand::Delete { name, yes } => delete(client, &name, yes, output).await,
    }
}

async fn add(client: &Client, args: CertAddArgs, output: Output) -> Result<(), CommandError> {
    let pem: Result<String, _> = args.files.iter().map(|file| input::read_pem(file)).collect();
    let mut request = CertificateAdd::new(pem.map_err(|error| CommandError::Usage(error.0))?);
    request.name = args.name;
    request.default = args.default;

    let added = client.add_certificate(&request).await?.data;
    let verb = if added.replaced { "replaced" } else { "added" };
    output.done(&added, || format!("{verb} {}", summary(&added.name, &added.certificate)))?;
    for warning in &added.warnings {
        output.remark(&format!("warning: {warning}"));
    }
    if args.wait {
        wait_for_gateways(client, &added.name, &added.certificate).await?;
    }
    Ok(())
}

async fn renew(client: &Client, host: &ResourceName, wait: bool, output: Output) -> Result<(), CommandError> {
    let before = client.renew_certificate(host).await?;
    if let Some(detail) = &before.detail {
        output.remark(detail);
    }
    if !wait {
        return output
            .done(&before, || format!("requested {}; `kengerctl cert list` shows the result", before.name));
    }

    let deadline = Instant::now() + ORDER_WAIT_MAX;
    while Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        let list = match client.certificates().await {
            // The next leader resumes the order.
            Err(error) if error.is_retryable() => continue,
            list => list?,
        };

        let status = find(&list, &before.name)?;
        if let Some(error) = status.last_error.as_ref().filter(|_| status.failures != before.failures) {
            return Err(CommandError::Other(format!("the order for {host} failed: {error}")));
        }
        if let Some(certificate) =
            status.certificate.as_ref().filter(|_| status.certificate != before.certificate)
        {
            output.done(status, || format!("obtained {}", summary(&status.name, certificate)))?;
            return wait_for_gateways(client, &status.name, certificate).await;
        }
    }
    Err(CommandError::Unconfirmed(format!(
        "the order for {host} is not complete after {ORDER_WAIT_MAX:?}; see `kengerctl cert list`"
    )))
}

async fn delete(client: &Client, name: &ResourceName, yes: bool, output: Output) -> Result<(), CommandError> {
    let list = client.certificates().await?;
    let status = find(&list, name.as_str())?;
    let is_in_use = !matches!(status.state, CertificateState::Unused | CertificateState::Expired);
    if let Some(certificate) = status.certificate.as_ref().filter(|_| is_in_use) {
        confirm(
            &format!("gateways serve {} for {}", status.name, hosts(certificate, HOSTS_SHOWN_MAX)),
            "delete it",
            yes,
        )?;
    }

    let deleted = client.delete_certificate(name).await?.data;
    if deleted.source == Source::Acme && is_in_use {
        output.remark("while ACME is enabled and the host has a route, the leader orders a new certificate");
    }
    output.done(&deleted, || format!("deleted the certificate {}", deleted.name))
}

/// Returns the namespaces of the routes that may get requests for the certificate's hosts.
async fn routed_namespaces(
    client: &Client,
    certificate: &Certificate,
) -> Result<BTreeSet<NamespaceName>, CommandError> {
    let mut query = ResourceQuery::default();
    query.kind = Some(Route::NAME.parse()?);
    let routes = client.list_resources(&query).await?.data;

    let is_concerned = |key: RouteKey| match key.host.wildcard_suffix() {
        Some(suffix) => certificate.names.iter().any(|name| name.ends_with(suffix)),
        None => certificate.covers(key.host.as_str()),
    };
    let concerned = routes.into_iter().filter(|route| route.name.as_str().parse().is_ok_and(is_concerned));
    Ok(concerned.filter_map(|route| route.ns).collect())
}

/// Waits until the gateways of its hosts know the certificate, and none lacks its key.
async fn wait_for_gateways(
    client: &Client,
    name: &str,
    certificate: &Certificate,
) -> Result<(), CommandError> {
    let deadline = Instant::now() + client.timeout();
    let namespaces = routed_namespaces(client, certificate).await?;
    let propagation = wait_for_routes(client, &namespaces).await?;
    if !propagation.complete {
        return Err(unconfirmed(
            client,
            "the certificate is stored, but has not reached",
            &propagation.waiting_for,
        )
        .await);
    }

    loop {
        client.refreshed_gateways().await?;
        let list = client.certificates().await?;
        let mut status = find(&list, name)?.clone();
        if !status.missing_on.is_empty() {
            let gateways = client.gateways().await?;
            status.missing_on.retain(|gateway| needs_key(gateway, &gateways, &namespaces));
        }

        let Some(missing) = missing_note(&status) else { return Ok(()) };
        if Instant::now() >= deadline {
            let causes: String = list.warnings.iter().map(|warning| format!("; {warning}")).collect();
            return Err(CommandError::Unconfirmed(format!(
                "the certificate is stored, but {missing}{causes}"
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns false if the gateway's token is limited to namespaces that the certificate's hosts have no route to.
fn needs_key(
    name: &GatewayName,
    gateways: &[WithDiagnostics<Gateway>],
    routed: &BTreeSet<NamespaceName>,
) -> bool {
    let mut scopes = gateways
        .iter()
        .filter(|gateway| gateway.name == *name)
        .map(|gateway| &gateway.diagnostics.scope)
        .peekable();
    scopes.peek().is_none() || scopes.any(|scope| scope.is_empty() || !scope.is_disjoint(routed))
}

fn find<'a>(list: &'a CertificateList, name: &str) -> Result<&'a CertificateStatus, CommandError> {
    list.find(name).ok_or_else(|| {
        CommandError::NotFound(format!("there is no certificate {name:?}; `kengerctl cert list` shows all"))
    })
}

async fn list(client: &Client, output: Output) -> Result<(), CommandError> {
    let list = client.certificates().await?;
    if list.certificates.is_empty() && !output.is_json() {
        output.remark("no certificates; upload one with `kengerctl cert add`, or add a route and run `kengerctl acme enable`");
    }
    output.answer(&list, || table(&list, output.is_wide(), clock::now()) + &notes(&list))
}

fn table(list: &CertificateList, wide: bool, now: Timestamp) -> String {
    let mut titles = vec!["NAME", "STATE", "EXPIRES-IN", "NEXT-ORDER", "DEFAULT", "HOSTS"];
    if wide {
        titles.extend(["EXPIRES", "SERIAL", "ISSUER"]);
    }

    let mut table = Table::new(&titles);
    for status in &list.certificates {
        let cell =
            |text: &dyn Fn(&Certificate) -> String| status.certificate.as_ref().map(text).unwrap_or_default();
        table.row([
            status.name.clone(),
            status.state.to_string(),
            cell(&|it| since(now, it.not_after)),
            status.next_order_at.map(|time| since(now, time)).unwrap_or_default(),
            cell(&|it| if it.default { "yes" } else { "" }.to_owned()),
            cell(&|it| hosts(it, if wide { usize::MAX } else { HOSTS_SHOWN_MAX })),
            cell(&|it| it.not_after.to_string()),
            cell(&|it| it.serial.clone()),
            cell(&|it| it.issuer.clone()),
        ]);
    }
    table.render()
}

/// Errors are too long for a column.
fn notes(list: &CertificateList) -> String {
    let of_certificates = list.certificates.iter().flat_map(|status| {
        let error =
            status.last_error.as_ref().map(|error| format!("attempt {} failed: {error}", status.failures));
        [error, status.detail.clone(), missing_note(status)]
            .into_iter()
            .flatten()
            .map(|note| format!("{}: {note}\n", status.name))
    });
    let text: String =
        of_certificates.chain(list.warnings.iter().map(|warning| format!("warning: {warning}\n"))).collect();
    if text.is_empty() { text } else { format!("\n{text}") }
}

fn missing_note(status: &CertificateStatus) -> Option<String> {
    (!status.missing_on.is_empty()).then(|| format!("the key is missing on {}", status.missing_on.join(", ")))
}

fn summary(name: &str, certificate: &Certificate) -> String {
    format!(
        "the certificate {name} for {}, valid until {}",
        hosts(certificate, HOSTS_SHOWN_MAX),
        certificate.not_after
    )
}

fn hosts(certificate: &Certificate, max: usize) -> String {
    abbreviated(&certificate.names, max)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_limited_gateway_needs_only_the_keys_for_its_namespaces() {
        let name: GatewayName = "edge".parse().unwrap();
        let routed: BTreeSet<NamespaceName> = BTreeSet::from(["pay".parse().unwrap()]);
        for (scopes, is_needed) in [
            (json!([["shop"]]), false),
            (json!([["shop", "pay"]]), true),
            (json!([[]]), true),
            (json!([["shop"], []]), true),
            (json!([]), true),
        ] {
            let gateways = scopes.as_array().unwrap().iter().map(|scope| {
                let gateway = json!({"name": "edge", "status": "reporting", "revision": 1, "lag": 0, "namespaces": {},
                    "heard_ms_ago": 0, "scope": scope});
                serde_json::from_str(&gateway.to_string()).unwrap()
            });
            let gateways: Vec<WithDiagnostics<Gateway>> = gateways.collect();
            assert_eq!(needs_key(&name, &gateways, &routed), is_needed, "{scopes}");
        }
    }
}
