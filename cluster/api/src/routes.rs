//! Every endpoint, declared once. The router, the role check and `/openapi.json` follow from this table.

use std::sync::{Arc, LazyLock};

use axum::http::{Method, Uri};
use axum::middleware::from_fn;
use axum::{Router, routing};
use kenger_page::Tab;
use kenger_types::ErrorCode;
use kenger_types::api::path;

use crate::access::Access;
use crate::access::RequestKind::{Heartbeat, Poll, Probe, Read, Write};
use crate::adapter::{self, HttpAdapter};
use crate::admission::Admission;
use crate::api::Api;
use crate::dashboard;
use crate::endpoint::openapi::Document;
use crate::endpoint::{Endpoint, Ignored, from_handler, get, post, undocumented};
use crate::error::HttpError;
use crate::handlers::{backup, batch, ca, email, heartbeat, probe, sync, watch};
use crate::operations::{
    self, Authorized, audit, certificate, cluster, config, containers, crash, gateway, heard, inventory,
    invitation, namespace, node, pause, resource, role, rollout, split, tls, token, webhook,
};
use crate::token::Role;

const VIEWER: Access = Access::Role(Role::Read);

/// A line has the path, the limit that requests count against, the operation and a summary. The role and the types of
/// request and response are those in the operation's signature.
fn api_endpoints() -> Vec<Endpoint> {
    vec![
        get(path::NAMESPACE_LIST, Read, namespace::list, "List namespaces"),
        post(path::NAMESPACE_ADD, Write, namespace::add, "Create a namespace"),
        post(path::NAMESPACE_UPDATE, Write, namespace::update, "Change or rename a namespace"),
        post(path::NAMESPACE_DELETE, Write, namespace::delete, "Delete a namespace and its nodes"),
        get(path::NODE_LIST, Read, node::list, "List nodes"),
        post(path::NODE_HEARD, Read, heard::list, "Show when the leader last heard from nodes"),
        post(path::NODE_REGISTER, Write, node::register, "Register a node"),
        post(
            path::NODE_REGISTER_STATIC,
            Write,
            node::register_static,
            "Register a node that sends no heartbeats",
        ),
        post(path::NODE_DEREGISTER, Write, node::deregister, "Deregister a node"),
        post(path::NODE_DRAIN, Poll, node::drain, "Drain a node"),
        post(path::NODE_WEIGHT, Write, node::weight, "Override the weight of a node"),
        post(path::NODE_UPDATE, Write, node::update, "Change a node"),
        post(path::NODE_DELETE, Write, node::delete, "Delete a node"),
        post(path::SPLIT_SET, Write, split::set, "Split traffic among versions"),
        post(path::SPLIT_CLEAR, Write, split::clear, "Remove a split"),
        get(path::ROLLOUT_LIST, Read, rollout::list, "List rollouts"),
        post(path::ROLLOUT_START, Write, rollout::start, "Start a rollout"),
        post(path::ROLLOUT_PAUSE, Write, rollout::pause, "Pause a rollout"),
        post(path::ROLLOUT_RESUME, Write, rollout::resume, "Resume a rollout"),
        post(path::ROLLOUT_PROMOTE, Write, rollout::promote, "Advance a rollout"),
        post(path::ROLLOUT_ABORT, Write, rollout::abort, "Roll back a rollout"),
        post(path::ROLLOUT_ACCEPT, Write, rollout::accept, "Accept the changed paths of a rollout"),
        post(path::ROLLOUT_CALLS, Heartbeat, rollout::calls, "Report the outcomes of direct calls"),
        post(path::HEARTBEAT, Heartbeat, heartbeat::renew, "Renew the leases of one or many nodes"),
        get(path::SYNC, Poll, sync::poll, "Poll the nodes that receive traffic"),
        get(path::WATCH, Read, watch::watch, "Follow the change feed"),
        post(path::GATEWAY_REPORT, Heartbeat, gateway::report, "Report the state of a gateway"),
        get(path::GATEWAY_LIST, Read, gateway::list, "List gateways"),
        get(path::GATEWAY_WAIT, Poll, gateway::wait, "Wait until gateways have applied a revision"),
        post(path::GATEWAY_FORGET, Write, gateway::forget, "Forget a dead gateway"),
        get(path::CLUSTER_STATUS, Read, cluster::status, "Get the status of all members"),
        get(path::CLUSTER_PROBLEMS, Read, cluster::problems, "List the current problems"),
        post(path::CLUSTER_REPLACES, Write, cluster::replaces, "Take over the gateways of another cluster"),
        get(path::BACKUP, Read, backup::download, "Download a backup"),
        post(path::TRANSFER_LEADER, Write, cluster::transfer_leader, "Transfer leadership"),
        get(path::MEMBER_LIST, Read, cluster::list_members, "List the API addresses of all members"),
        post(path::MEMBER_ADD, Write, cluster::add_member, "Add a member"),
        post(path::MEMBER_PROMOTE, Write, cluster::promote_member, "Make a learner a voter"),
        post(path::MEMBER_REMOVE, Write, cluster::remove_member, "Remove a member"),
        post(path::MEMBER_REPLACE, Write, cluster::replace_member, "Replace a member that lost its data"),
        get(path::RESOURCE_LIST, Read, resource::list, "List resources"),
        post(path::RESOURCE_BATCH, Write, batch::resources, "Put and delete resources atomically"),
        post(path::FILE_DIGEST, Read, batch::file_digest, "Get the digests for an export"),
        post(path::FILE_CHECK, Read, batch::file_check, "List the later changes that a file would undo"),
        post(path::FILE_RECORD, Write, batch::file_record, "Record what a file has written"),
        get(path::TLS_CA, Probe, ca::download, "Download the CA certificates"),
        get(path::TLS_STATUS, Read, tls::status, "Get the pins, the TLS mode and plaintext clients"),
        post(path::TLS_REQUIRE, Write, tls::require, "Reject plaintext clients"),
        post(path::TLS_ALLOW_PLAINTEXT, Write, tls::allow_plaintext, "Accept plaintext clients"),
        post(path::TLS_ROTATE, Write, tls::rotate, "Add a second CA"),
        post(path::TLS_RETIRE, Write, tls::retire, "Remove the older CA"),
        get(path::CERT_LIST, Read, certificate::list, "List the certificates of gateways"),
        post(path::CERT_ADD, Write, certificate::add, "Upload a certificate and its key"),
        post(path::CERT_RENEW, Write, certificate::renew, "Order a certificate now"),
        post(path::CERT_DELETE, Write, certificate::delete, "Delete a certificate"),
        post(path::CERT_KEYS, Heartbeat, certificate::keys, "Fetch private keys; needs the grant keys"),
        get(path::ACME_STATUS, Read, certificate::acme_status, "Get the ACME settings and account"),
        post(path::ACME_ENABLE, Write, certificate::acme_enable, "Order certificates from a CA"),
        post(path::ACME_DISABLE, Write, certificate::acme_disable, "Stop orders and renewals"),
        get(path::CONFIG_LIST, Read, config::list, "List configuration entries"),
        get(path::CONFIG_SEARCH, Read, config::list, "Search configuration entries by key"),
        post(path::CONFIG_ADD, Write, config::add, "Add a configuration entry"),
        post(path::CONFIG_UPDATE, Write, config::update, "Change a configuration entry"),
        post(path::CONFIG_DELETE, Write, config::delete, "Delete a configuration entry"),
        post(path::CONFIG_BATCH, Write, batch::config, "Put and delete configuration entries atomically"),
        get(path::CONFIG_WATCH, Read, watch::watch_config, "Follow configuration changes"),
        get(path::TOKEN_LIST, Read, token::list, "List tokens"),
        post(path::TOKEN_CREATE, Write, token::create, "Create a token"),
        post(path::TOKEN_REVOKE, Write, token::revoke, "Revoke a token"),
        post(path::TOKEN_REDEEM, Write, invitation::redeem, "Exchange an invitation for credentials"),
        post(path::INVENTORY_COMMAND, Write, inventory::record_command, "Store a deploy command for backups"),
        post(path::INVENTORY_DEPLOYMENT, Write, inventory::record_deployment, "Store a version's settings"),
        post(path::INVENTORY_CRASH, Write, crash::report, "Report the crash of a server or worker"),
        post(path::INVENTORY_CONTAINERS, Write, containers::report, "Report the problems of containers"),
        post(path::INVENTORY_PAUSE, Write, pause::report, "Report a paused deployment"),
        post(path::INVENTORY_CLAIM, Write, inventory::claim, "Name the machine of the caller's token"),
        get(path::INVENTORY_CLAIMS, Read, inventory::claims, "List the machines of tokens"),
        get(path::WEBHOOK_STATUS, Read, webhook::status, "Get the webhook without its secrets"),
        get(
            path::WEBHOOK_SETTINGS,
            Read,
            webhook::settings,
            "Fetch the webhook with its secrets; for gateways",
        ),
        post(path::WEBHOOK_SET, Write, webhook::set, "Set the webhook"),
        post(path::WEBHOOK_TEST, Write, webhook::test, "Send a test message to the webhook"),
        post(path::WEBHOOK_DELETE, Write, webhook::delete, "Delete the webhook"),
        get(path::AUDIT_LIST, Read, audit::list, "List the audit log"),
        post(path::AUDIT_UNDO, Write, audit::undo, "Undo a change"),
        post(path::EMAIL_SEND, Write, email::send, "Not supported: always responds with 501"),
        get(path::HEALTHZ, Probe, probe::health, "Check liveness"),
        get(path::READYZ, Probe, probe::ready, "Check readiness"),
        get(path::TLS_JOIN, Probe, probe::join_hint, "Get the peer address for joining"),
        get(path::METRICS, Probe, probe::metrics, "Get Prometheus metrics"),
        get(path::OPENAPI, Read, openapi, "Get this document"),
    ]
}

fn dashboard_endpoints() -> Vec<Endpoint> {
    let sections = Tab::ALL
        .map(|tab| undocumented(Method::GET, tab.path(), dashboard::access(tab), Read, dashboard::show));
    let others = [
        undocumented(Method::GET, "/", Access::Open, Probe, dashboard::root),
        undocumented(Method::GET, "/ui/ns/{name}", VIEWER, Read, dashboard::show),
        undocumented(Method::GET, "/ui/action", VIEWER, Read, dashboard::action),
        undocumented(Method::POST, dashboard::PREVIEW, VIEWER, Read, dashboard::action).with_body(),
        undocumented(Method::POST, "/ui/password", Access::ClusterAdmin, Read, dashboard::hash_password)
            .with_body(),
        undocumented(Method::POST, "/ui/login", VIEWER, Read, dashboard::login),
        undocumented(Method::POST, "/ui/logout", Access::Open, Read, dashboard::logout),
        undocumented(Method::GET, "/ui/page.js", Access::Open, Read, dashboard::script),
        undocumented(Method::GET, "/ui/page.css", Access::Open, Read, dashboard::style),
    ];
    sections.into_iter().chain(others).collect()
}

fn table() -> impl Iterator<Item = Endpoint> {
    api_endpoints().into_iter().chain(dashboard_endpoints())
}

/// Returns the method and path of every endpoint, including those of the dashboard.
pub fn endpoints() -> impl Iterator<Item = (Method, &'static str)> {
    table().map(|endpoint| (endpoint.method, endpoint.path))
}

async fn openapi(_: &Api, _: &Authorized<role::Anyone>, _: Ignored) -> operations::Result<Document> {
    static DOCUMENT: LazyLock<Document> = LazyLock::new(|| Document::new(&api_endpoints()));
    Ok(DOCUMENT.clone())
}

pub(crate) fn router(api: Api, adapters: Vec<Arc<dyn HttpAdapter>>) -> Router {
    let mut router = adapters.into_iter().fold(Router::new(), |router, it| adapter::mount(router, &api, it));
    for Endpoint { method, path, access, kind, has_body, serve, .. } in table() {
        let admission = Admission::new(&api, path, access, kind);
        let handler = admission.clone().with_body(has_body).guard(serve);
        let route = if method == Method::POST { routing::post(handler) } else { routing::get(handler) };
        let route = route.fallback(admission.guard(from_handler(method_not_allowed)));
        let is_page = path.starts_with(dashboard::ROOT);
        router =
            router.route(path, if is_page { route.layer(from_fn(dashboard::explain_errors)) } else { route });
    }
    router.fallback(Admission::unmatched(&api).guard(from_handler(path_not_found))).with_state(api)
}

async fn method_not_allowed(method: Method, uri: Uri) -> HttpError {
    let message = format!("{} does not support {method}; see the header `Allow`", uri.path());
    HttpError::new(ErrorCode::MethodNotAllowed, message)
}

async fn path_not_found(uri: Uri) -> HttpError {
    HttpError::new(ErrorCode::PathNotFound, format!("there is no path {:?}", uri.path()))
}
