//! Recognizes the feeds of the SDKs' views, whose programs call a service's nodes directly.

use axum::http::HeaderMap;
use kenger_cluster::{CallerKind, FeedFilter};
use kenger_types::NamespaceName;
use kenger_types::api::header;
use kenger_types::calls::ViewUse;

use super::caller::Caller;
use crate::token::Role;

/// Returns the kinds of direct callers that a subscriber is, each with its namespace.
pub(crate) fn callers(
    headers: &HeaderMap,
    caller: &Caller,
    filter: &FeedFilter,
) -> Vec<(NamespaceName, CallerKind)> {
    let mut selected = filter.selected();
    let (Some(ns), None, Some(view)) = (selected.next(), selected.next(), view_use(headers)) else {
        return Vec::new();
    };

    let may_report = caller.check_role(Role::Register).is_ok();
    let kinds = [
        (CallerKind::PickingView, view.picks || (view.calls && !may_report)),
        (CallerKind::ReportingView, may_report && view.calls),
        (CallerKind::IdleView, may_report && view == ViewUse::default()),
    ];
    kinds.into_iter().filter(|(_, applies)| *applies).map(|(kind, _)| (ns.clone(), kind)).collect()
}

/// An SDK that does not say how it uses the feed may pick nodes. Unlike curl or a browser, it asks for comments.
fn view_use(headers: &HeaderMap) -> Option<ViewUse> {
    if let Some(declared) = headers.get(header::VIEW) {
        return ViewUse::parse(declared.to_str().ok()?);
    }
    let is_sdk = headers.contains_key(header::KEEPALIVE_MS) && !headers.contains_key(header::GATEWAY);
    is_sdk.then_some(ViewUse { picks: true, calls: false })
}

#[cfg(test)]
mod tests {
    use CallerKind::{IdleView, PickingView, ReportingView};

    use super::*;
    use crate::access::testing::scoped;

    #[test]
    fn a_view_is_a_caller_by_its_use_and_its_role() {
        let web = FeedFilter::namespaces(["web".parse().unwrap()]);
        for (given, role, expected) in [
            ("x-kenger-view=idle", Role::Register, &[IdleView][..]),
            ("x-kenger-view=idle", Role::Read, &[]),
            ("x-kenger-view=picks", Role::Admin, &[PickingView]),
            ("x-kenger-view=calls", Role::Register, &[ReportingView]),
            ("x-kenger-view=calls", Role::Read, &[PickingView]),
            ("x-kenger-view=calls,picks", Role::Admin, &[PickingView, ReportingView]),
            ("x-kenger-view=none x-kenger-keepalive-ms=1000", Role::Admin, &[]),
            ("x-kenger-keepalive-ms=1000", Role::Admin, &[PickingView]),
            ("x-kenger-keepalive-ms=1000 x-kenger-gateway=edge", Role::Gateway, &[]),
            ("user-agent=curl", Role::Admin, &[]),
        ] {
            let pairs = given.split(' ').filter_map(|pair| pair.split_once('='));
            let headers =
                pairs.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
            let caller = scoped("web", role);

            let kinds = Vec::from_iter(callers(&headers, &caller, &web).into_iter().map(|(_, kind)| kind));
            assert_eq!(kinds, expected, "{given} as {role}");
            assert_eq!(callers(&headers, &caller, &FeedFilter::all()), []);
        }
    }
}
