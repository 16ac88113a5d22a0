//! Answers requests of browsers.

use axum::Extension;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST, REFERRER_POLICY, VIA,
    X_CONTENT_TYPE_OPTIONS,
};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, Uri};
use axum::middleware::Next;
use axum::response::Response;
use kenger_page::{Fields, OpenedAt, Preview, Viewer};
use kenger_types::{ApiError, ErrorCode};

use super::action::preview;
use super::cookie;
use super::stream::PartStream;
use super::view::{self, View};
use crate::access::{Caller, Client};
use crate::api::Api;
use crate::error::{self, HttpError};

/// The page runs only its own script, sends requests only to its own member, and cannot be framed by other pages.
const POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; form-action 'self'; \
     base-uri 'none'; frame-ancestors 'none'",
);
const HTML: HeaderValue = HeaderValue::from_static("text/html; charset=utf-8");
pub(crate) const PREVIEW: &str = "/ui/preview";
/// No error message is longer.
const ERROR_MAX_BYTES: usize = 64 << 10;

pub(crate) async fn root() -> Response {
    error::redirect(HeaderValue::from_static(cookie::ROOT))
}

pub(crate) async fn script() -> Response {
    document(HeaderValue::from_static("text/javascript; charset=utf-8"), kenger_page::SCRIPT)
}

pub(crate) async fn style() -> Response {
    document(HeaderValue::from_static("text/css; charset=utf-8"), kenger_page::STYLE)
}

/// Shows a view: the whole page, or its changes if the browser asks for events.
pub(crate) async fn show(
    State(api): State<Api>,
    Extension(client): Extension<Client>,
    caller: Caller,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    let view = View::parse(&uri)?;
    let viewer = viewer(&api, &caller, &headers);
    if wants_events(&headers) {
        let held = (api.limits.reserve_watch_stream(&caller)?, client.activity.in_use());
        return Ok(PartStream::new(&api, caller, viewer, view, held).into_response());
    }
    let figures = view::visible(&api, &caller, api.latest_figures.get().await);
    let parts = view.parts(&api, &caller, &viewer, &figures)?;
    Ok(document(HTML, kenger_page::document(&viewer, &figures, view.tab, view.subtitle(), &parts, true)))
}

/// Shows the effect of an action before it is done. The fields are the query, or a JSON object in the body.
pub(crate) async fn action(
    State(api): State<Api>,
    caller: Caller,
    head: Parts,
    body: Bytes,
) -> Result<Response, HttpError> {
    let fields: Fields = if head.method == Method::POST {
        serde_json::from_slice(&body).map_err(|error| HttpError::invalid("", error))?
    } else {
        form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes()).into_owned().collect()
    };

    let viewer = viewer(&api, &caller, &head.headers);
    let figures = view::visible(&api, &caller, api.latest_figures.get().await);
    let Preview { tab, title, part } = preview(&api, &caller, &viewer, &figures, &fields).await?;
    Ok(document(HTML, kenger_page::document(&viewer, &figures, tab, Some(&title), &[part], false)))
}

/// Turns the error of a view into a page. Asks for a token if there is none.
pub(crate) async fn explain_errors(request: Request, next: Next) -> Response {
    let is_page = request.method() == Method::GET || request.uri().path() == PREVIEW;
    let is_view = is_page && !wants_events(request.headers());
    let language = cookie::language(request.headers());
    let answer = next.run(request).await;
    let status = answer.status();
    if !is_view || !(status.is_client_error() || status.is_server_error()) {
        return answer;
    }
    let (mut head, body) = answer.into_parts();
    let error = to_bytes(body, ERROR_MAX_BYTES).await.unwrap_or_default();
    let html = match serde_json::from_slice::<ApiError>(&error) {
        Ok(error) if error.error == ErrorCode::Unauthenticated => kenger_page::login(language),
        Ok(error) => kenger_page::error_page(language, Some(&error)),
        Err(_) => kenger_page::error_page(language, None),
    };
    head.headers.remove(CONTENT_LENGTH);
    set_page_headers(&mut head.headers, HTML);
    Response::from_parts(head, Body::from(html))
}

fn wants_events(headers: &HeaderMap) -> bool {
    headers.get(ACCEPT).is_some_and(|accept| accept.as_bytes().starts_with(b"text/event-stream"))
}

fn viewer(api: &Api, caller: &Caller, headers: &HeaderMap) -> Viewer {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let own = api.member().members().into_iter().find(|member| member.id == api.member().id());
    Viewer {
        language: cookie::language(headers),
        may_edit: caller.is_admin(),
        may_read_config: caller.check_config().is_ok(),
        is_cluster_admin: caller.is_cluster_admin(),
        token_name: caller.token_hash().map(|_| caller.name().to_owned()),
        is_passed_on: headers.contains_key(VIA),
        opened_at: OpenedAt::of(host, own.as_ref().map(|own| own.api.as_str())),
        now: api.member().wall_clock(),
    }
}

fn document(content_type: HeaderValue, text: impl Into<Body>) -> Response {
    let mut response = Response::new(text.into());
    set_page_headers(response.headers_mut(), content_type);
    response
}

fn set_page_headers(headers: &mut HeaderMap, content_type: HeaderValue) {
    headers.insert(CONTENT_TYPE, content_type);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(CONTENT_SECURITY_POLICY, POLICY);
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
}
