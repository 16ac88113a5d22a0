//! Chooses the response to a request: a file, a redirect to its directory, the fallback, or the page for 404.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::http::header::{ACCEPT, CACHE_CONTROL, USER_AGENT, X_CONTENT_TYPE_OPTIONS};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use kenger_types::route::RoutePath;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use tokio::time::Instant;

use super::mount::Mount;
use super::root::is_hidden;

const NOT_FOUND_PAGE: &str = "/404.html";
const CHECK_AGENT: &[u8] = b"kenger-rollout-check/";
/// Gateways ask only the version that was replaced last, but open pages may be several releases old.
const CHUNKS_KEPT: Duration = Duration::from_hours(1);
/// RFC 8246.
const IMMUTABLE: &str = "public, max-age=31536000, immutable";

pub(super) struct Site {
    /// The longest path first.
    mounts: Vec<Mount>,
    /// Percent-encoded.
    fallback: Option<String>,
    immutable: Vec<RoutePath>,
    started: Instant,
}

impl Site {
    pub(super) fn new(
        mut mounts: Vec<Mount>,
        fallback: Option<&str>,
        immutable: Vec<RoutePath>,
    ) -> Result<Self, String> {
        if mounts.is_empty() {
            mounts.push(Mount::parse(".")?);
        }
        mounts.sort_by_key(|mount| Reverse(mount.path.as_str().trim_end_matches('/').len()));

        // Frameworks create their directory with the first upload. A second one for a path may be that of a deleted version.
        for (index, mount) in mounts.iter().enumerate().filter(|(_, mount)| !mount.is_uploads) {
            if let Err(error) = mount.root.0.metadata() {
                let problem = format!("cannot serve the directory {:?}: {error}", mount.root.0);
                if mounts[..index].iter().all(|other| other.path != mount.path) {
                    return Err(problem);
                }
                eprintln!("warning: {problem}");
            }
        }

        let uploads: Arc<[_]> =
            mounts.iter().filter(|mount| mount.is_uploads).map(|mount| mount.root.clone()).collect();
        for mount in &mut mounts {
            mount.site_uploads = Arc::clone(&uploads);
        }

        let fallback = fallback.map(|file| file.trim_start_matches('/'));
        if let Some(file) = fallback
            && !mounts
                .iter()
                .any(|mount| mount.root.locate(file.as_ref()).is_ok_and(|(_, found)| found.is_file()))
        {
            return Err(format!(
                "--fallback {file:?} does not exist; name a file relative to the served directory"
            ));
        }
        let fallback = fallback.map(|file| format!("/{}", utf8_percent_encode(file, NON_ALPHANUMERIC)));
        Ok(Self { mounts, fallback, immutable, started: Instant::now() })
    }

    pub(super) async fn respond(&self, request: Parts) -> Response {
        let mut response = self.find(request).await.unwrap_or_else(|error| match error.kind() {
            ErrorKind::PermissionDenied => plain(StatusCode::FORBIDDEN),
            _ => plain(StatusCode::INTERNAL_SERVER_ERROR),
        });

        // Otherwise browsers guess a lifetime (RFC 9111, section 4.2.2), and keep pages of a version that is gone.
        response.headers_mut().entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-cache"));
        response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        response
    }

    async fn find(&self, mut request: Parts) -> io::Result<Response> {
        let uri = request.uri.clone();
        let path = uri.path();
        if is_hidden(Path::new(&*percent_decode_str(path).decode_utf8_lossy())) {
            return Ok(plain(StatusCode::NOT_FOUND));
        }

        let mut mounts: Vec<_> =
            self.mounts.iter().filter_map(|mount| Some((mount, below(&mount.path, path)?))).collect();
        let Some(&(_, file)) = mounts.first() else {
            // Health checks and rollouts request the root.
            return Ok(plain(if path == "/" { StatusCode::OK } else { StatusCode::NOT_FOUND }));
        };
        mounts.retain(|(_, rest)| *rest == file);

        // Checks must notice that a version lacks its own assets.
        let is_check =
            request.headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(CHECK_AGENT));
        let is_immutable = self.immutable.iter().any(|prefix| below(prefix, path).is_some());
        let mut searched: Vec<_> = mounts.iter().map(|&(mount, _)| Cow::Borrowed(mount)).collect();
        let may_be_earlier = is_immutable || (is_chunk(&request) && self.started.elapsed() < CHUNKS_KEPT);
        for &(mount, _) in mounts.iter().filter(|_| may_be_earlier && !is_check) {
            searched.extend(
                mount.earlier.iter().map(|root| Cow::Owned(Mount { root: root.clone(), ..mount.clone() })),
            );
        }

        for mount in &searched {
            let Some(mut response) = serve_file(mount, &request, file).await? else { continue };
            let is_found = response.status().is_success() || response.status() == StatusCode::NOT_MODIFIED;
            if is_found && is_immutable {
                response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static(IMMUTABLE));
            }
            return Ok(response);
        }

        if let Some((mount, _)) = mounts.iter().find(|(mount, _)| !mount.is_uploads) {
            if let Some(fallback) = self.fallback.as_ref().filter(|_| is_page(&request))
                && let Some(response) = mount.serve(&request, fallback).await?
            {
                return Ok(response);
            }

            // Ranges and validators do not apply to an error.
            request.headers.clear();
            if let Some(response) = mount.serve(&request, NOT_FOUND_PAGE).await? {
                return Ok((StatusCode::NOT_FOUND, response).into_response());
            }
        }
        Ok(plain(StatusCode::NOT_FOUND))
    }
}

/// Serves `/about` by that file, by `about.html`, or by a redirect to the directory. Exports of Next.js have both of the last two.
async fn serve_file(mount: &Mount, request: &Parts, file: &str) -> io::Result<Option<Response>> {
    if !file.is_empty() {
        let response = mount.serve(request, file).await?;
        let is_directory =
            response.as_ref().is_some_and(|response| response.status() == StatusCode::TEMPORARY_REDIRECT);
        if response.is_some() && !is_directory {
            return Ok(response);
        }

        let page = mount.serve(request, &format!("{file}.html")).await?;
        let page = page.filter(|page| page.status() != StatusCode::TEMPORARY_REDIRECT);
        if page.is_some() || !is_directory {
            return Ok(page);
        }
    }

    // A relative location keeps a prefix that a route has stripped, and cannot name another host.
    let query = request.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    Ok(Some(Redirect::temporary(&format!("./{}/{query}", last_segment(request))).into_response()))
}

/// Returns the rest of `path` if it begins with the whole segments of `prefix`.
fn below<'a>(prefix: &RoutePath, path: &'a str) -> Option<&'a str> {
    let rest = path.strip_prefix(prefix.as_str().trim_end_matches('/'))?;
    (rest.is_empty() || rest.starts_with('/')).then_some(rest)
}

/// A missing script or image must get 404, or neither the browser nor a rollout would notice.
fn is_page(request: &Parts) -> bool {
    !last_segment(request).contains('.')
        || request.headers.get(ACCEPT).is_some_and(|types| types.as_bytes().starts_with(b"text/html"))
}

/// Returns true for a script or stylesheet whose name may have a hash.
fn is_chunk(request: &Parts) -> bool {
    let Some((stem, "js" | "mjs" | "css")) = last_segment(request).rsplit_once('.') else { return false };
    stem.contains(['-', '.'])
        && stem.contains(|char: char| char.is_ascii_digit() || char.is_ascii_uppercase())
}

fn last_segment(request: &Parts) -> &str {
    request.uri.path().rsplit('/').next().unwrap_or_default()
}

fn plain(status: StatusCode) -> Response {
    (status, format!("{status}\n")).into_response()
}
