//! Arguments of Compose that a real `up` and its dry run must share.

/// `COMPOSE_REMOVE_ORPHANS` would make each `up` remove containers that no plan has named.
pub(crate) const UP: &[&str] = &["up", "--remove-orphans=false"];
pub(crate) const NO_DEPS: &str = "--no-deps";
/// All containers get the image that was examined, whatever the `pull_policy` is.
pub(crate) const LOCAL_IMAGE: &[&str] = &["--no-build", "--pull=never"];
