//! Parses the report of a gateway in two passes, so that an error in either part names its field.

use axum::http::request::Parts;
use kenger_types::gateway::{GatewayReport, WithDiagnostics};

use crate::endpoint::{Description, Input, Source};
use crate::error::HttpError;
use crate::operations::gateway::Report;
use crate::wire::json;

impl Input for Report {
    fn parse<S: Source>(_: &Parts, body: &[u8]) -> Result<Self, HttpError> {
        Ok(Self { report: json::parse_fast(body)?, diagnostics: json::parse_fast(body)? })
    }

    fn describe(description: &mut Description<'_>) {
        description.request::<WithDiagnostics<GatewayReport>>();
    }
}
