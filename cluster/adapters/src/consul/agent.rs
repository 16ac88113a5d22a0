//! The agent endpoints that change the services and checks of the client's machine.

use std::ops::Range;

use kenger_api::adapter::{Freshness, Result, View};
use kenger_types::api::NodeAddress;
use kenger_types::{ApiError, ErrorCode};

use super::Call;
use super::definition::{self, CheckDefinition, ServiceDefinition};
use super::index::{Found, Key, Reach};
use crate::node_data::{NodeData, Status};
use crate::registration::Registration;
use crate::{http, names};

/// A change starts over if the leader has stored the result of a check meanwhile.
const ATTEMPTS_MAX: usize = 5;
/// Above the ports that Linux assigns.
const PLACEHOLDER_PORTS: Range<u16> = 61_000..65_000;
/// The rest of a check's output, or of the reason for a maintenance, is dropped.
const NOTE_MAX_CHARS: usize = 1_024;

pub(super) async fn register(call: &Call<'_>) -> Result<()> {
    let mut registration =
        definition::read::<ServiceDefinition>("service", call.body)?.registration(&call.agent)?;
    let id = registration.data.consul.as_ref().map(|origin| origin.id.clone()).unwrap_or_default();
    let view = call.principal.read_for_write(Freshness::Linearizable).await?;
    let before =
        call.index.find(&view, &call.principal, &call.agent, &Key::Service(id.clone()), Reach::Nobody);

    if registration.data.lacks_port() {
        registration.address = placeholder(&view, &registration.address, &id, before.as_ref())?;
    }
    let address = registration.address.clone();
    if let Some(before) = before.as_ref().filter(|it| it.node.host == address.host) {
        let keeps_standalone = !call.params.flag("replace-existing-checks")?;
        definition::carry_over(&mut registration, &before.node, keeps_standalone);
    }
    registration.submit(&call.principal).await?;

    match before.map(|before| before.node.address()).filter(|before| *before != address) {
        Some(moved_from) => call.principal.deregister(moved_from, None).await,
        None => Ok(()),
    }
}

/// Chooses a free port for a service without one. The search starts at a hash, so that concurrent ones rarely meet.
fn placeholder(view: &View, address: &NodeAddress, id: &str, before: Option<&Found>) -> Result<NodeAddress> {
    let hash = usize::from_str_radix(&names::hash(id)[..4], 16).unwrap_or_default();
    let count = PLACEHOLDER_PORTS.len();
    let ports = PLACEHOLDER_PORTS.cycle().skip(hash % count).take(count);
    let is_free = |address: &NodeAddress| {
        let holder = view.node(address).or_else(|| view.expired_node(address));
        holder.is_none_or(|holder| before.is_some_and(|before| before.node.id == holder.id))
    };
    ports
        .filter_map(|port| Some(NodeAddress { port: i64::from(port).try_into().ok()?, ..address.clone() }))
        .find(is_free)
        .ok_or_else(|| ApiError::invalid("Port", format!("is required beyond {count} instances on one host")))
}

/// Also succeeds for an unknown id, so that it can be retried.
pub(super) async fn deregister(call: &Call<'_>, id: &str) -> Result<()> {
    // Clients also deregister what they have not registered, and another machine may use the same id.
    let reach = if call.principal.is_admin() { Reach::Unique } else { Reach::OwnHost };
    match find_within(call, &Key::Service(id.to_owned()), reach).await {
        Ok(found) => call.principal.deregister(found.node.address(), None).await,
        Err(error) if error.error == ErrorCode::NodeNotFound => Ok(()),
        Err(error) => Err(error),
    }
}

pub(super) async fn maintenance(call: &Call<'_>, id: &str) -> Result<()> {
    let enable = call.params.boolean("enable")?.ok_or_else(|| ApiError::invalid("enable", "is required"))?;
    let set = |data: &mut NodeData| {
        if let Some(origin) = data.consul.as_mut().filter(|_| data.disabled != enable) {
            let reason = call.params.get("reason").filter(|_| enable).unwrap_or_default();
            origin.maintenance_reason = reason.chars().take(NOTE_MAX_CHARS).collect();
        }
        data.disabled = enable;
        Ok(())
    };
    change(call, &Key::Service(id.to_owned()), set).await.map(drop)
}

pub(super) async fn add_check(call: &Call<'_>) -> Result<()> {
    let check: CheckDefinition = definition::read("check", call.body)?;
    if check.serviceid.is_empty() {
        return Err(http::unsupported("checks of machines; set ServiceID"));
    }
    let node = find(call, &Key::Service(check.serviceid.clone())).await?.node;
    let mut registration = Registration::of(&node);
    let default_id = check.name.clone();
    check.add_to(&mut registration, &default_id)?;
    definition::carry_over(&mut registration, &node, true);
    registration.submit(&call.principal).await
}

pub(super) async fn remove_check(call: &Call<'_>, id: &str) -> Result<()> {
    let mut registration = Registration::of(&find(call, &Key::Check(id.to_owned())).await?.node);
    definition::remove_check(&mut registration, id);
    registration.submit(&call.principal).await
}

pub(super) async fn update(call: &Call<'_>, id: &str) -> Result<()> {
    let update: CheckDefinition = definition::read("check", call.body)?;
    report(call, id, definition::status(&update.status)?, &update.output).await
}

/// Takes the status of a TTL check. Any status is a heartbeat.
pub(super) async fn report(call: &Call<'_>, id: &str, status: Status, output: &str) -> Result<()> {
    let key = Key::Check(id.to_owned());
    let set = |data: &mut NodeData| {
        let check = data.checks.iter_mut().find(|check| check.id == id && check.probe.is_none());
        let check =
            check.ok_or_else(|| ApiError::invalid("CheckID", format!("{id:?} is not a TTL check")))?;
        // An output with the time of day must not turn each heartbeat into a write.
        if check.status != status || check.output.is_empty() {
            check.output = output.chars().take(NOTE_MAX_CHARS).collect();
        }
        check.status = status;
        Ok(())
    };
    let found = match change(call, &key, set).await {
        // Too many reads must not take a node offline. The next report corrects its status.
        Err(error) if error.error == ErrorCode::TooManyRequests => {
            let find = |view| call.index.find(&view, &call.principal, &call.agent, &key, Reach::Unique);
            call.principal.peek().and_then(find).ok_or(error)?
        }
        changed => changed?,
    };
    match call.principal.heartbeat(vec![found.node.address()]).await?[..] {
        [true] => Ok(()),
        _ => Err(unknown(&key)),
    }
}

/// Changes the data of a node. Consul never forgets a service, so an expired node is registered again.
async fn change(call: &Call<'_>, key: &Key, edit: impl Fn(&mut NodeData) -> Result<()>) -> Result<Found> {
    let mut attempts = 1;
    loop {
        let found = find(call, key).await?;
        if found.has_expired {
            let mut registration = Registration::of(&found.node);
            edit(&mut registration.data)?;
            return registration.submit(&call.principal).await.map(|()| found);
        }

        let mut data = NodeData::of(&found.node);
        edit(&mut data)?;
        let declared = data.declared();
        if declared == found.node.declared {
            return Ok(found);
        }
        match call.principal.declare(&found.node, declared).await {
            Err(error) if error.error == ErrorCode::RevisionMismatch && attempts < ATTEMPTS_MAX => {
                attempts += 1;
            }
            result => return result.map(|()| found),
        }
    }
}

async fn find(call: &Call<'_>, key: &Key) -> Result<Found> {
    find_within(call, key, Reach::Unique).await
}

async fn find_within(call: &Call<'_>, key: &Key, reach: Reach) -> Result<Found> {
    call.principal.check_may_register()?;
    let view = call.principal.read_for_write(Freshness::Linearizable).await?;
    call.index.find(&view, &call.principal, &call.agent, key, reach).ok_or_else(|| unknown(key))
}

/// Spring registers again after this error.
pub(super) fn unknown(key: &Key) -> ApiError {
    let message = match key {
        Key::Service(id) => format!("Unknown service ID {id:?}"),
        Key::Check(id) => format!("Unknown check ID {id:?}"),
    };
    ApiError::new(ErrorCode::NodeNotFound, message)
}
