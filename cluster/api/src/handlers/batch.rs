//! The batches of resources and of the configuration, and the requests about their files, whose bodies may be larger than any other.

use axum::http::request::Parts;
use kenger_cluster::read_pool;
use kenger_types::api::{
    ConfigBatch, ConfigBatchResult, FileConflict, FileDigests, FileRequest, ResourceBatch,
    ResourceBatchResult,
};
use kenger_types::review::Change;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;

use crate::api::Api;
use crate::endpoint::{Description, Input, Source};
use crate::operations::{At, Authorized, Result, Reviewed, config, file, resource, role};
use crate::wire::json;

pub(crate) struct Batch<T>(T);

impl<T: DeserializeOwned + JsonSchema + Send + 'static> Input for Batch<T> {
    fn parse<S: Source>(_: &Parts, body: &[u8]) -> Result<Self> {
        json::parse_batch(body).map(Self)
    }

    fn describe(description: &mut Description<'_>) {
        description.request::<T>();
    }
}

pub(crate) async fn resources(
    api: &Api,
    caller: &Authorized<role::Admin>,
    Batch(batch): Batch<Change<ResourceBatch>>,
) -> Result<At<Reviewed<ResourceBatchResult>>> {
    leave_main_runtime(batch.request.put.len() + batch.request.delete.len()).await;
    resource::batch(api, caller, batch).await
}

pub(crate) async fn config(
    api: &Api,
    caller: &Authorized<role::Config>,
    Batch(batch): Batch<ConfigBatch>,
) -> Result<At<ConfigBatchResult>> {
    leave_main_runtime(batch.put.len() + batch.delete.len()).await;
    config::batch(api, caller, batch).await
}

pub(crate) async fn file_digest(
    api: &Api,
    caller: &Authorized<role::Read>,
    Batch(request): Batch<FileRequest>,
) -> Result<At<Option<FileDigests>>> {
    leave_main_runtime(request.objects.len()).await;
    file::digest(api, caller, request).await
}

pub(crate) async fn file_check(
    api: &Api,
    caller: &Authorized<role::Read>,
    Batch(request): Batch<FileRequest>,
) -> Result<At<Vec<FileConflict>>> {
    leave_main_runtime(request.objects.len()).await;
    file::check(api, caller, request).await
}

pub(crate) async fn file_record(
    api: &Api,
    caller: &Authorized<role::Read>,
    Batch(request): Batch<FileRequest>,
) -> Result<At<()>> {
    leave_main_runtime(request.objects.len()).await;
    file::record(api, caller, request).await
}

/// Validating and rendering thousands of writes takes long.
async fn leave_main_runtime(writes: usize) {
    if writes > 1 {
        read_pool::enter().await;
    }
}
