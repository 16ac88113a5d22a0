//! Every path of the API: its method, the role that it needs, and the limit that it counts against.

use axum::Router;
use axum::handler::Handler as _;
use axum::http::{Method, Uri};
use axum::middleware::{from_fn, from_fn_with_state};
use axum::routing::{MethodRouter, get, post};
use kenger_types::ErrorCode;
use kenger_types::api::path;

use crate::access::RequestKind;
use crate::admission::{self, Access, Admission};
use crate::api::Api;
use crate::error::HttpError;
use crate::handlers::{
    backup, cluster, config, email, gateway, heartbeat, namespace, node, rollout, split, sync, watch,
};
use crate::page;
use crate::token::Role;

type Handler = fn() -> MethodRouter<Api>;

const READ: Access = Access::Role(Role::Read);
const REGISTER: Access = Access::Role(Role::Register);
const GATEWAY: Access = Access::Role(Role::Gateway);
const ADMIN: Access = Access::Role(Role::Admin);
const CONFIG: Access = Access::Config;

static ROUTES: [(&str, Access, RequestKind, Handler); 52] = [
    (path::NAMESPACE_LIST, READ, RequestKind::Read, || get(namespace::list)),
    (path::NAMESPACE_ADD, ADMIN, RequestKind::Write, || post(namespace::add)),
    (path::NAMESPACE_UPDATE, ADMIN, RequestKind::Write, || post(namespace::update)),
    (path::NAMESPACE_DELETE, ADMIN, RequestKind::Write, || post(namespace::delete)),
    (path::NODE_LIST, READ, RequestKind::Read, || get(node::list)),
    (path::NODE_REGISTER, REGISTER, RequestKind::Write, || post(node::register)),
    (path::NODE_DEREGISTER, REGISTER, RequestKind::Write, || post(node::deregister)),
    (path::NODE_DRAIN, REGISTER, RequestKind::Poll, || post(node::drain)),
    (path::NODE_WEIGHT, ADMIN, RequestKind::Write, || post(node::weight)),
    (path::NODE_UPDATE, ADMIN, RequestKind::Write, || post(node::update)),
    (path::NODE_DELETE, ADMIN, RequestKind::Write, || post(node::delete)),
    (path::SPLIT_SET, ADMIN, RequestKind::Write, || post(split::set)),
    (path::SPLIT_CLEAR, ADMIN, RequestKind::Write, || post(split::clear)),
    (path::ROLLOUT_LIST, READ, RequestKind::Read, || get(rollout::list)),
    (path::ROLLOUT_START, ADMIN, RequestKind::Write, || post(rollout::start)),
    (path::ROLLOUT_PAUSE, ADMIN, RequestKind::Write, || post(rollout::pause)),
    (path::ROLLOUT_RESUME, ADMIN, RequestKind::Write, || post(rollout::resume)),
    (path::ROLLOUT_PROMOTE, ADMIN, RequestKind::Write, || post(rollout::promote)),
    (path::ROLLOUT_ABORT, ADMIN, RequestKind::Write, || post(rollout::abort)),
    (path::HEARTBEAT, REGISTER, RequestKind::Heartbeat, || post(heartbeat::heartbeat)),
    (path::SYNC, READ, RequestKind::Poll, || get(sync::sync)),
    (path::WATCH, READ, RequestKind::Read, || get(watch::watch)),
    (path::GATEWAY_REPORT, GATEWAY, RequestKind::Heartbeat, || post(gateway::report)),
    (path::GATEWAY_LIST, READ, RequestKind::Read, || get(gateway::list)),
    (path::GATEWAY_WAIT, READ, RequestKind::Poll, || get(gateway::wait)),
    (path::GATEWAY_FORGET, ADMIN, RequestKind::Write, || post(gateway::forget)),
    (path::CLUSTER_STATUS, READ, RequestKind::Read, || get(cluster::status)),
    (path::CLUSTER_REPLACES, ADMIN, RequestKind::Write, || post(cluster::replaces)),
    (path::BACKUP, ADMIN, RequestKind::Read, || get(backup::backup)),
    (path::TRANSFER_LEADER, ADMIN, RequestKind::Write, || post(cluster::transfer_leader)),
    (path::MEMBER_ADD, ADMIN, RequestKind::Write, || post(cluster::add_member)),
    (path::MEMBER_PROMOTE, ADMIN, RequestKind::Write, || post(cluster::promote_member)),
    (path::MEMBER_REMOVE, ADMIN, RequestKind::Write, || post(cluster::remove_member)),
    (path::MEMBER_REPLACE, ADMIN, RequestKind::Write, || post(cluster::replace_member)),
    (path::CONFIG_LIST, CONFIG, RequestKind::Read, || get(config::list)),
    (path::CONFIG_SEARCH, CONFIG, RequestKind::Read, || get(config::list)),
    (path::CONFIG_ADD, CONFIG, RequestKind::Write, || post(config::add)),
    (path::CONFIG_UPDATE, CONFIG, RequestKind::Write, || post(config::update)),
    (path::CONFIG_DELETE, CONFIG, RequestKind::Write, || post(config::delete)),
    (path::CONFIG_WATCH, CONFIG, RequestKind::Read, || get(watch::watch_config)),
    (path::EMAIL_SEND, READ, RequestKind::Write, || post(email::send)),
    (path::HEALTHZ, Access::Open, RequestKind::Probe, || get(cluster::health)),
    (path::READYZ, Access::Open, RequestKind::Probe, || get(cluster::ready)),
    (path::METRICS, Access::Metrics, RequestKind::Probe, || get(cluster::metrics)),
    ("/", Access::Open, RequestKind::Probe, || get(page::root)),
    ("/ui/", READ, RequestKind::Read, || get(page::show)),
    ("/ui/ns/{name}", READ, RequestKind::Read, || get(page::show)),
    ("/ui/action", READ, RequestKind::Read, || get(page::action)),
    ("/ui/login", READ, RequestKind::Write, || post(page::login)),
    ("/ui/logout", Access::Open, RequestKind::Read, || post(page::logout)),
    ("/ui/page.js", Access::Open, RequestKind::Read, || get(page::script)),
    ("/ui/page.css", Access::Open, RequestKind::Read, || get(page::style)),
];

pub(crate) fn router(api: Api) -> Router {
    let mut router = Router::new();
    for (path, access, kind, handler) in &ROUTES {
        let admission = Admission::new(&api, path, *access, *kind);
        let handler = handler().fallback(method_not_allowed);
        let route = handler.layer(from_fn_with_state(admission, admission::admit));
        let is_page = path.starts_with(page::ROOT);
        router = router.route(path, if is_page { route.layer(from_fn(page::explain_errors)) } else { route });
    }
    let unmatched = from_fn_with_state(Admission::unmatched(&api), admission::admit);
    router.fallback(path_not_found.layer(unmatched)).with_state(api)
}

async fn method_not_allowed(method: Method, uri: Uri) -> HttpError {
    let message = format!("{} does not support {method}; see the header `Allow`", uri.path());
    HttpError::new(ErrorCode::MethodNotAllowed, message)
}

async fn path_not_found(uri: Uri) -> HttpError {
    HttpError::new(ErrorCode::PathNotFound, format!("there is no path {:?}", uri.path()))
}
