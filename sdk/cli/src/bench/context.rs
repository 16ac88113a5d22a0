//! The environment of a benchmark, with a namespace of its own. Benchmarks never change or delete other
//! namespaces.

use kenger_sdk::{Client, Consistency, Credentials};
use kenger_types::api::{NamespaceAdd, NamespaceDelete};
use kenger_types::{ErrorCode, Invalid, Namespace, NamespaceId, NamespaceName};

use crate::error::CommandError;
use crate::output::Output;

/// Marks the namespaces of benchmarks, so that `bench load --cleanup` deletes no other.
const DESCRIPTION: &str = "made by kengerctl bench";

/// The environment of a benchmark.
pub(super) struct Bench<'a> {
    pub(super) client: &'a Client,
    pub(super) credentials: Credentials,
    pub(super) ns: NamespaceName,
    pub(super) output: Output,
    pub(super) show_progress: bool,
}

impl Bench<'_> {
    /// Creates the namespace of this benchmark and returns its id. If an earlier benchmark has left the
    /// namespace and `reuse` is set, returns `None`.
    ///
    /// # Errors
    /// The namespace exists already, and may not be used again.
    pub(super) async fn create_namespace(&self, reuse: bool) -> Result<Option<NamespaceId>, CommandError> {
        let description = DESCRIPTION.parse().map_err(|Invalid(why)| CommandError::Other(why))?;
        let body = NamespaceAdd { description: Some(description), ..NamespaceAdd::new(self.ns.clone()) };
        match self.client.add_namespace(&body).await {
            Ok(created) => return Ok(Some(created.id)),
            Err(error) if error.code() == Some(ErrorCode::NamespaceExists) => {}
            Err(error) => return Err(error.into()),
        }
        let is_leftover = self.namespace().await?.is_some_and(|found| is_of_a_benchmark(&found));
        match (is_leftover, reuse) {
            (true, true) => Ok(None),
            (true, false) => Err(CommandError::Conflict(format!(
                "namespace {0:?} was left by an earlier benchmark; delete it with `kengerctl bench load --cleanup --ns {0}`",
                self.ns
            ))),
            (false, _) => Err(CommandError::Conflict(format!(
                "namespace {:?} exists already; give the benchmark a new one with --ns",
                self.ns
            ))),
        }
    }

    /// Deletes a namespace that a benchmark has created.
    pub(super) async fn delete_namespace(&self, id: NamespaceId) -> Result<(), CommandError> {
        let body = NamespaceDelete { id: Some(id), ..NamespaceDelete::default() };
        match self.client.delete_namespace(&body).await {
            Err(error) if !error.is_not_found() => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Deletes the namespace if an earlier benchmark has left it. Returns whether there was one.
    pub(super) async fn clean_up(&self) -> Result<bool, CommandError> {
        match self.namespace().await? {
            None => Ok(false),
            Some(found) if is_of_a_benchmark(&found) => {
                self.delete_namespace(found.id).await?;
                Ok(true)
            }
            Some(_) => Err(CommandError::Conflict(format!(
                "namespace {0:?} was not created by a benchmark; use `kengerctl ns delete {0}` to delete it",
                self.ns
            ))),
        }
    }

    async fn namespace(&self) -> Result<Option<Namespace>, CommandError> {
        let all = self.client.namespaces(Consistency::Linearizable).await?.data;
        Ok(all.into_iter().find(|namespace| namespace.name == self.ns))
    }
}

fn is_of_a_benchmark(namespace: &Namespace) -> bool {
    namespace.description.to_string() == DESCRIPTION
}
