//! `/api/resource/batch`, whose body may be larger than any other.

use axum::http::request::Parts;
use kenger_cluster::read_pool;
use kenger_types::api::{ResourceBatch, ResourceBatchResult};

use crate::api::Api;
use crate::endpoint::{Description, Input, Source};
use crate::operations::{At, Authorized, Result, resource, role};
use crate::wire::json;

pub(crate) struct Batch(ResourceBatch);

impl Input for Batch {
    fn parse<S: Source>(_: &Parts, body: &[u8]) -> Result<Self> {
        json::parse_batch(body).map(Self)
    }

    fn describe(description: &mut Description<'_>) {
        description.request::<ResourceBatch>();
    }
}

pub(crate) async fn write(
    api: &Api,
    caller: &Authorized<role::Admin>,
    Batch(batch): Batch,
) -> Result<At<ResourceBatchResult>> {
    // Validating and rendering thousands of specs takes long.
    if batch.put.len() + batch.delete.len() > 1 {
        read_pool::enter().await;
    }
    resource::batch(api, caller, batch).await
}
