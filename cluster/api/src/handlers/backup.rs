//! `/api/cluster/backup`

use std::fmt::Display;

use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::response::Response;
use futures_util::StreamExt;
use kenger_cluster::backup::Backup;
use kenger_cluster::turns::Turn;
use kenger_types::ErrorCode;
use tokio_util::io::{ReaderStream, SyncIoBridge};

use crate::access::{Caller, CallerWatch};
use crate::api::Api;
use crate::endpoint::{Description, Reply};
use crate::error::HttpError;
use crate::operations::{At, Authorized, ReadQuery, Result, cluster, role};

/// The member writes this far ahead of the client.
const BUFFER_BYTES: usize = 256 << 10;

const BINARY: &str = "application/octet-stream";

/// Streams the whole state as a backup file.
pub(crate) async fn download(
    api: &Api,
    caller: &Authorized<role::ClusterAdmin>,
    query: ReadQuery,
) -> Result<At<File>> {
    let turn = api.limits.backup_turn().await;
    let At { revision, leader_lag, value } = cluster::backup(api, caller, query).await?;
    let caller = api.authenticator.watch(Caller::clone(caller));
    Ok(At { revision, leader_lag, value: stream(value, caller, turn).await? })
}

pub(crate) struct File {
    bytes: u64,
    body: Body,
}

impl Reply for File {
    fn render(self) -> Response {
        let mut response = Response::new(self.body);
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(BINARY));
        // If the member fails to write everything, the client sees that the body is too short.
        response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(self.bytes));
        response
    }

    fn describe(description: &mut Description<'_>) {
        description.opaque_response(BINARY, "A file for `kenger restore`.");
    }
}

/// Writes the backup on a dedicated thread, at the speed of the client, as long as its token is valid.
async fn stream(backup: Backup, mut caller: CallerWatch, turn: Turn) -> Result<File> {
    let measured = tokio::task::spawn_blocking(move || backup.bytes().map(|bytes| (bytes, backup))).await;
    let (bytes, backup) =
        measured.map_err(|error| not_possible(&error))?.map_err(|error| not_possible(&error))?;
    let (reader, writer) = tokio::io::duplex(BUFFER_BYTES);
    let mut writer = std::io::BufWriter::with_capacity(BUFFER_BYTES, SyncIoBridge::new(writer));
    tokio::task::spawn_blocking(move || {
        let _turn = turn;
        if let Err(error) = backup.write_to(&mut writer) {
            tracing::warn!("a backup was not sent completely: {error}");
        }
    });

    let chunks =
        ReaderStream::with_capacity(reader, BUFFER_BYTES).take_until(async move { caller.ended().await });
    Ok(File { bytes, body: Body::from_stream(chunks) })
}

fn not_possible(reason: &dyn Display) -> HttpError {
    HttpError::new(ErrorCode::Internal, format!("no backup is possible: {reason}"))
}
