//! Calls that keep a file from undoing a later change. [`FileRequest`] says how they work together.

use kenger_types::api::{FileConflict, FileDigests, FileRequest, path};
use serde::de::IgnoredAny;

use super::Client;
use super::call::{Call, Repeat};
use crate::Error;

impl Client {
    /// Returns the digests for an export; `None` if the cluster cannot make them now.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn file_digests(&self, request: &FileRequest) -> Result<Option<FileDigests>, Error> {
        Ok(self.call(&Call::post(path::FILE_DIGEST, request, Repeat::Read)?).await?.data)
    }

    /// Returns the objects whose later changes a file would undo.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn check_file(&self, request: &FileRequest) -> Result<Vec<FileConflict>, Error> {
        Ok(self.call(&Call::post(path::FILE_CHECK, request, Repeat::Read)?).await?.data)
    }

    /// Records what a file has written, so that it may change that again.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn record_file(&self, request: &FileRequest) -> Result<(), Error> {
        self.call::<IgnoredAny>(&Call::post(path::FILE_RECORD, request, Repeat::Idempotent)?).await.map(drop)
    }
}
