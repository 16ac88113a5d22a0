//! One directory at one path of the site.

use std::env;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use axum::body::Body;
use axum::http::header::{
    ACCEPT_ENCODING, CONTENT_RANGE, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, IF_MODIFIED_SINCE,
    IF_NONE_MATCH, IF_RANGE, LAST_MODIFIED, RANGE,
};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Request, StatusCode};
use axum::response::Response;
use kenger_deploy::units::EARLIER_VARIABLE;
use kenger_types::log::THROTTLED;
use kenger_types::route::RoutePath;
use tower_http::services::ServeDir;

use super::root::{Lookup, Root};

#[derive(Debug, Clone)]
pub(super) struct Mount {
    pub(super) path: RoutePath,
    pub(super) root: Root,
    pub(super) is_uploads: bool,
    /// The same directory in earlier versions, the latest first.
    pub(super) earlier: Vec<Root>,
    /// All of the site's directories of uploads. This directory may contain them, or lie in one.
    pub(super) site_uploads: Arc<[Root]>,
}

impl Mount {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        Self::new(text, false)
    }

    pub(super) fn parse_uploads(text: &str) -> Result<Self, String> {
        Self::new(text, true)
    }

    fn new(text: &str, is_uploads: bool) -> Result<Self, String> {
        let (path, directory) = text.split_once('=').unwrap_or(("/", text));
        let directory = Path::new(directory);

        match directory.read_dir() {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Err(format!(
                "this user cannot read {directory:?}; for another application's data, deploy with `--user kenger-app-NAMESPACE`"
            )),
            Err(error) if error.kind() != ErrorKind::NotFound || (is_uploads && directory.is_relative()) => {
                Err(format!("cannot serve the directory {directory:?}: {error}"))
            }
            _ => {
                // A build may replace the working directory with a new one.
                let directory = std::path::absolute(directory)
                    .map_err(|error| format!("cannot serve the directory {directory:?}: {error}"))?;
                let path = path.parse::<RoutePath>()?;
                let earlier =
                    if is_uploads { Vec::new() } else { in_earlier_versions(&directory).unwrap_or_default() };
                Ok(Self {
                    path,
                    root: Root(directory.into()),
                    is_uploads,
                    earlier,
                    site_uploads: Arc::default(),
                })
            }
        }
    }

    /// Serves the file with this percent-encoded path in the directory. Returns `None` if there is none.
    pub(super) async fn serve(&self, request: &Parts, file: &str) -> io::Result<Option<Response>> {
        let mut request = request.clone();
        let Ok(uri) = file.parse() else { return Ok(None) };
        request.uri = uri;

        loop {
            let lookup = Lookup::new(self.root.clone(), Arc::clone(&self.site_uploads));
            let response = self.call(request.clone(), lookup.clone()).await;
            let is_upload = self.is_uploads || lookup.found_upload();
            let headers = &mut request.headers;

            // One user's `a.csv.gz` is no encoding of another user's `a.csv`.
            if is_upload && headers.remove(ACCEPT_ENCODING).is_some() {
                continue;
            }

            let Some(response) = response? else { return Ok(None) };
            let is_outdated = |condition| {
                let validators = [ETAG, LAST_MODIFIED].map(|name| response.headers().get(name));
                headers.get(condition).is_some_and(|value| !validators.contains(&Some(value)))
            };

            if response.status() == StatusCode::NOT_MODIFIED
                && !headers.contains_key(IF_NONE_MATCH)
                && is_outdated(IF_MODIFIED_SINCE)
            {
                // After a rollback, the current file is older than the client's copy.
                headers.remove(IF_MODIFIED_SINCE);
            } else if headers.contains_key(RANGE) && is_outdated(IF_RANGE) {
                // RFC 9110, section 13.1.5. tower-http would continue a download with another version's bytes.
                headers.remove(RANGE);
            } else if !correct_range(headers, &response) {
                return Ok(Some(complete_headers(response, is_upload)));
            }
        }
    }

    async fn call(&self, request: Parts, lookup: Lookup) -> io::Result<Option<Response>> {
        let uri = request.uri.clone();
        let mut files = ServeDir::with_backend("", lookup)
            .precompressed_br()
            .precompressed_gzip()
            .precompressed_zstd()
            .ignore_multi_range_requests(true);

        match files.try_call(Request::from_parts(request, ())).await {
            Ok(response) => Ok((response.status() != StatusCode::NOT_FOUND).then(|| response.map(Body::new))),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => {
                tracing::warn!(target: THROTTLED, directory = ?self.root.0, %uri, %error, "cannot read a file");
                Err(error)
            }
        }
    }
}

fn in_earlier_versions(directory: &Path) -> Option<Vec<Root>> {
    let relative = directory.strip_prefix(env::current_dir().ok()?).ok()?;
    Some(
        env::var(EARLIER_VARIABLE)
            .ok()?
            .lines()
            .map(|earlier| Root(Path::new(earlier).join(relative).into()))
            .collect(),
    )
}

/// Replaces or removes a range that tower-http has mishandled (RFC 9110, sections 14.1.2 and 14.2). Returns true if it did.
fn correct_range(request: &mut HeaderMap, response: &Response) -> bool {
    let size = |value: &HeaderValue| value.to_str().ok()?.rsplit_once('/')?.1.parse::<u64>().ok();
    let Some(size) = response.headers().get(CONTENT_RANGE).and_then(size) else { return false };
    if size > 0 && response.status() == StatusCode::PARTIAL_CONTENT {
        return false;
    }

    let range =
        request.get(RANGE).and_then(|value| value.to_str().ok()?.strip_prefix("bytes=")?.split_once('-'));
    match range.filter(|_| size > 0) {
        Some(("", "0")) => false,
        Some((first, _)) if first.parse().is_ok_and(|first: u64| first >= size) => false,
        // A suffix that is longer than the file.
        Some(("", length)) if length.parse().is_ok_and(|length: u64| length > size) => {
            request.insert(RANGE, HeaderValue::from_static("bytes=0-")).is_some()
        }
        // An empty file, another unit, or a malformed range.
        _ => request.remove(RANGE).is_some(),
    }
}

fn complete_headers(mut response: Response, is_upload: bool) -> Response {
    let headers = response.headers_mut();
    let media_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();

    // HTML and XML, which includes SVG, can run scripts. A sandbox for all types would disable PDF viewers.
    if is_upload && ["html", "xml", "xsl"].iter().any(|suffix| media_type.ends_with(suffix)) {
        headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
    } else if media_type == "text/plain" {
        // Unlike HTML and CSS, it cannot declare its encoding.
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    }
    response
}
