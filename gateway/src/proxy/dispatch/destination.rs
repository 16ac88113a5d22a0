//! The nodes for a request, and the options and header edits of its route.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kenger_types::route::{HeaderEdits, Timeout};
use kenger_types::{ByteSize, NamespaceName};

use super::rate_limit::Limit;
use crate::head::{RequestHead, fields, push_line, remove_fields};
use crate::proxy::message::{PathHeaders, Request, is_login};
use crate::routing::{NamedRoute, SharedTable};

const X_FORWARDED_PREFIX: &str = "x-forwarded-prefix";
const HSTS: &str = "strict-transport-security";

#[derive(Debug)]
pub(crate) struct Destination {
    /// `None` if the route does not forward.
    pub(crate) namespace: Option<NamespaceName>,
    pub(crate) table: SharedTable,
    pub(crate) buffer: bool,
    pub(crate) compress: bool,
    pub(crate) body_max: Option<u64>,
    pub(crate) timeout: ResponseTimeout,
    /// `None` on a listener with a fixed namespace.
    pub(crate) route: Option<Arc<NamedRoute>>,
    /// The route is exact and strips its path, and no prefix route does the same for the paths below it.
    pub(crate) strips_exact_path: bool,
    /// The route has a restriction or a rate limit. Like the next two fields, it saves most requests from reading the spec.
    pub(super) is_guard: bool,
    edits_requests: bool,
    edits_responses: bool,
    pub(super) limit: Option<Limit>,
    /// The route adds credentials that authenticate the connection to the node.
    pub(super) logs_in: bool,
}

/// A request that has passed all restrictions except passwords.
pub(crate) struct Dispatched {
    pub(crate) destination: Rc<Destination>,
    /// The request needs a password of each of these routes.
    pub(crate) logins: Vec<Arc<NamedRoute>>,
    /// See [`Request::is_privileged`].
    pub(crate) is_privileged: bool,
}

impl Dispatched {
    pub(super) fn open(destination: &Rc<Destination>) -> Self {
        Self { destination: Rc::clone(destination), logins: Vec::new(), is_privileged: false }
    }
}

/// The longest pause of a request or its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResponseTimeout {
    /// That of the namespace.
    Inherit,
    After(Duration),
    Off,
}

impl Destination {
    pub(crate) fn fixed(namespace: NamespaceName, table: SharedTable, buffer: bool) -> Self {
        Self {
            namespace: Some(namespace),
            table,
            buffer,
            compress: false,
            body_max: None,
            timeout: ResponseTimeout::Inherit,
            route: None,
            strips_exact_path: false,
            is_guard: false,
            edits_requests: false,
            edits_responses: false,
            limit: None,
            logs_in: false,
        }
    }

    pub(super) fn of_route(route: &Arc<NamedRoute>, table: SharedTable, strips_exact_path: bool) -> Self {
        let spec = &route.spec;
        Self {
            namespace: spec.namespace.clone(),
            table,
            buffer: spec.buffer,
            compress: spec.compress,
            body_max: spec.body_max.map(ByteSize::get),
            timeout: match spec.timeout {
                None => ResponseTimeout::Inherit,
                Some(Timeout::After(period)) => ResponseTimeout::After(period.get()),
                Some(Timeout::Off) => ResponseTimeout::Off,
            },
            route: Some(Arc::clone(route)),
            strips_exact_path,
            is_guard: spec.is_guard(),
            edits_requests: spec.strip_prefix || !spec.request_headers.is_empty(),
            edits_responses: !spec.response_headers.is_empty(),
            limit: Limit::of_route(route),
            logs_in: spec
                .request_headers
                .added()
                .any(|(name, value)| is_login(name.as_bytes(), value.as_bytes())),
        }
    }

    /// Returns whether nodes get another head than the gateway has read.
    pub(crate) fn edits(&self, request: &Request) -> bool {
        let may_withhold = !request.passwords.is_empty() || request.path_headers != PathHeaders::None;
        self.edits_requests || (may_withhold && self.route.is_some())
    }

    /// Returns what the route removes from the paths of requests. Only an exact path keeps its final slash.
    pub(crate) fn stripped_prefix(&self) -> &str {
        let name =
            self.route.as_ref().filter(|route| route.spec.strip_prefix).map_or("", |route| &route.name);
        let path = name.find('/').map_or("", |start| &name[start..]);
        if self.strips_exact_path { path } else { path.trim_end_matches('/') }
    }

    /// Fills the empty head `edited`. `target` is the path and query for the node, in two parts.
    pub(super) fn edit_request(
        &self,
        head: &RequestHead,
        target: [&[u8]; 2],
        is_withheld: impl Fn(&[u8], &[u8]) -> bool,
        edited: &mut RequestHead,
    ) {
        let Some(route) = &self.route else { return };
        let edits = &route.spec.request_headers;

        let (method, received_target) = head.method_and_target();
        for part in [method, b" ", target[0], target[1], b" HTTP/1.1\r\n"] {
            edited.push(part);
        }

        let stripped = trim_slash(&received_target[..received_target.len() - target[1].len()]);
        let names_prefix = !stripped.is_empty() && !edits.drops(X_FORWARDED_PREFIX.as_bytes());
        let mut outer_prefix: &[u8] = b"";
        for (name, value) in
            fields(head.as_bytes()).filter(|(name, value)| !edits.drops(name) && !is_withheld(name, value))
        {
            if names_prefix && name.eq_ignore_ascii_case(X_FORWARDED_PREFIX.as_bytes()) {
                // Only that of a trusted proxy gets here.
                outer_prefix = trim_slash(value);
            } else {
                edited.push_line(name, value);
            }
        }

        if names_prefix {
            for part in [X_FORWARDED_PREFIX.as_bytes(), b": ", outer_prefix, stripped, b"\r\n"] {
                edited.push(part);
            }
        }
        for (name, value) in edits.added() {
            edited.push_line(name.as_bytes(), value.as_bytes());
        }
    }

    /// Edits the header lines of a response, which lack the final empty line.
    pub(crate) fn edit_response(&self, is_https: bool, head: &mut Vec<u8>) {
        let Some(edits) = self.response_edits() else { return };
        remove_fields(head, |name| edits.drops(name));

        // RFC 6797, section 7.2.
        for (name, value) in edits.added().filter(|(name, _)| is_https || *name != HSTS) {
            push_line(head, name.as_bytes(), value.as_bytes());
        }
    }

    fn response_edits(&self) -> Option<&HeaderEdits> {
        self.route.as_ref().filter(|_| self.edits_responses).map(|route| &route.spec.response_headers)
    }
}

fn trim_slash(path: &[u8]) -> &[u8] {
    path.strip_suffix(b"/").unwrap_or(path)
}
