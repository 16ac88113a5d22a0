//! Who may see a change, and who may undo it.

use kenger_cluster::state::State;
use kenger_cluster::state::audit::{Delta, Subject, Value};
use kenger_types::{ErrorCode, NamespaceName};

use crate::access::Caller;
use crate::error::HttpError;
use crate::token::Role;

/// Returns the name that tokens are checked against. The history follows a renamed namespace, so whoever takes over its
/// old name gains no rights to it.
pub(super) fn namespace<'a>(state: &'a State, delta: &'a Delta) -> Option<&'a NamespaceName> {
    state.namespace_of(&delta.target).map(|namespace| &namespace.name).or(delta.ns.as_ref())
}

pub(super) fn may_read(caller: &Caller, state: &State, delta: &Delta) -> bool {
    let is_public = delta.descriptor().map(|descriptor| descriptor.visibility.is_public());
    if delta.is_secret() || is_public == Some(false) {
        return caller.is_cluster_admin();
    }

    match (&delta.target.subject, namespace(state, delta)) {
        (Subject::Config(key), _) => caller.may_read_key(key.as_str()),
        (_, Some(ns)) => caller.allows(ns),
        (_, None) => {
            let mut references = delta.before.iter().chain(&delta.after).filter_map(Value::reference);
            caller.is_cluster_admin() || (is_public == Some(true) && references.all(|ns| caller.allows(&ns)))
        }
    }
}

pub(super) fn check_write(caller: &Caller, state: &State, delta: &Delta) -> Result<(), HttpError> {
    // The errors below would name the object.
    if !may_read(caller, state, delta) {
        let message =
            format!("the revision also changed objects that the token {:?} has no access to", caller.name());
        return Err(HttpError::new(ErrorCode::PermissionDenied, message));
    }
    if let Subject::Config(key) = &delta.target.subject {
        return caller.check_write_key(key);
    }

    caller.check_role(Role::Admin)?;
    namespace(state, delta).map_or_else(|| caller.check_unscoped(), |ns| caller.check(ns))
}
