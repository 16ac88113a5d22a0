//! A program that uses the names in the manual as it describes them, and must keep compiling. The tests beside it check
//! their behavior.

#![expect(dead_code, reason = "the compiler is the check")]

use std::time::Duration;

use kenger_sdk::types::api::{NodeRegister, ResourceBatch, RolloutDetails};
use kenger_sdk::types::gateway::{Diagnostics, NodeUse};
use kenger_sdk::types::policy::Policy;
use kenger_sdk::types::rollout::Rollout;
use kenger_sdk::types::token::{TokenCreate, TokenName};
use kenger_sdk::types::{ErrorCode, Port, Reason};
use kenger_sdk::{Client, Consistency, Error, KeepOptions, WatchEvent, WatchOptions};

type Outcome = Result<(), Box<dyn std::error::Error>>;

/// `docs/clients.md` and `docs/access.md`
fn build(timeout: Duration) -> Result<Client, Box<dyn std::error::Error>> {
    let builder = Client::builder().endpoints(["http://127.0.0.1:5000"]).token("defaultToken");
    let client = builder.timeout(timeout).attempt_timeout(timeout).connect_timeout(timeout).build()?;
    Ok(client.with_reason(&"disk alarm".parse()?))
}

/// `docs/clients.md`
async fn register(client: &Client, port: u16) -> Outcome {
    let node = NodeRegister::new("demo".parse()?, "127.0.0.1".parse()?, Port::new(port)?);
    client.register_and_keep(node, KeepOptions::default()).stop().await?;
    Ok(())
}

/// `docs/discovery.md`
async fn discover(client: &Client) -> Result<String, Box<dyn std::error::Error>> {
    let payments = client.discover("payments".parse()?)?;
    payments.ready().await?;

    let node = payments.pick().ok_or("payments has no node")?;
    Ok(format!("http://{}/charge", node.host.authority(node.port)))
}

/// `docs/discovery.md`, `docs/configuration.md` and `docs/api.md`
async fn watch(client: &Client) -> Outcome {
    let mut config = client.watch(WatchOptions { config: true, ..WatchOptions::default() })?;
    if let WatchEvent::Snapshot(snapshot) = config.next().await {
        println!("{:?} of {:?}", snapshot.config, config.readable_prefixes());
    }

    let mut nodes = client.watch(WatchOptions::default())?.with_resources::<Policy>([]);
    if let WatchEvent::Change(change) = nodes.next().await {
        println!(
            "{:?}",
            (change.changes, change.resources, change.namespace_extensions, change.static_nodes)
        );
    }
    Ok(())
}

/// `docs/api.md`
async fn resources(client: &Client, policy: &Policy, batch: &ResourceBatch) -> Outcome {
    client.put_resource("web", policy, None).await?;
    client.resource::<Policy>("web").await?;
    client.resources::<Policy>().await?;
    client.delete_resource::<Policy>("web", None).await?;
    client.write_resources(batch).await?;
    Ok(())
}

/// `docs/access.md`
async fn tokens(client: &Client, create: &TokenCreate, name: &TokenName) -> Outcome {
    client.create_token(create).await?;
    client.tokens(Consistency::Linearizable).await?;
    client.revoke_token(name).await?;
    Ok(())
}

/// `docs/api.md`
fn reasons(
    (details, rollout): (&RolloutDetails, &Rollout),
    (diagnostics, node): (&Diagnostics, &NodeUse),
    error: &Error,
) -> [Option<Reason>; 3] {
    [details.reason(rollout), diagnostics.problem(node), error.reason()]
}

/// `docs/clients.md`, `docs/configuration.md` and `docs/troubleshooting.md`
fn is_documented(error: &Error) -> bool {
    matches!(error, Error::Unavailable { .. } | Error::OutcomeUnknown { .. } | Error::Untrusted { .. })
        || error.code() == Some(ErrorCode::PermissionDenied)
}
