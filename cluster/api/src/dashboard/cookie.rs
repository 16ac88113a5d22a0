//! The session and the language of a browser, in cookies.
//!
//! Scripts cannot read the session. Browsers do not distinguish the ports of a host, so other servers there can receive it. The path
//! `/ui/` keeps it out of most requests to them, and gateways remove it before they forward a request. The cookie's name has the
//! cluster, so that a browser can be logged in to several clusters through ports of one host.

use std::borrow::Cow;

use axum::http::header::{ACCEPT_LANGUAGE, COOKIE, ORIGIN, VIA};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, Uri};
use kenger_page::Language;
use kenger_types::ClusterId;
use kenger_types::api::{PAGE_TOKEN_COOKIE, path};

use crate::access::SessionSecret;

/// The page is below this path.
pub(crate) const ROOT: &str = "/ui/";
/// Below this path, the page finds the API.
const API: &str = "/ui/api/";
/// The endpoints that accept sessions, by prefix. Others could turn a stolen cookie into a lasting credential.
const SESSION_API: [&str; 6] = [
    "/api/upstream/",
    path::CONFIG_ADD,
    path::CONFIG_UPDATE,
    path::CONFIG_DELETE,
    path::RESOURCE_BATCH,
    path::AUDIT_UNDO,
];
const LANGUAGE: &str = "kenger_language";
/// Requests for the API need this header. Pages of other sites cannot send it, because browsers ask the member first (CORS).
pub(super) const PAGE: HeaderName = HeaderName::from_static("x-kenger-page");

/// Turns a request of the page into a request of any other client: attaches its session, and finds the path of the API.
pub(crate) fn as_client_request<B>(request: &mut Request<B>, cluster: Option<ClusterId>) {
    let path = request.uri().path();
    if !path.starts_with(ROOT) {
        return;
    }
    let is_for_api = path.starts_with(API);
    let headers = request.headers();
    let is_open = |api: &str| SESSION_API.iter().any(|prefix| api.starts_with(prefix));
    let accepts_session =
        !is_for_api || (path.strip_prefix("/ui").is_some_and(is_open) && headers.contains_key(PAGE));
    if accepts_session && let Some(session) = sessions(headers, cluster).pop() {
        request.extensions_mut().insert(session);
    }
    if is_for_api
        && let Some(target) =
            request.uri().path_and_query().and_then(|target| target.as_str().strip_prefix("/ui"))
        && let Ok(uri) = target.parse::<Uri>()
    {
        *request.uri_mut() = uri;
    }
}

/// Returns the name of the session cookie. A secure one has another name, because browsers let no plaintext response
/// replace it, not even from another port.
fn name(cluster: Option<ClusterId>, is_secure: bool) -> String {
    let cluster = cluster.map(|cluster| format!("_{cluster}")).unwrap_or_default();
    format!("{PAGE_TOKEN_COOKIE}{cluster}{}", if is_secure { "_tls" } else { "" })
}

/// Returns the browser's sessions for this cluster, the secure one last.
pub(super) fn sessions(headers: &HeaderMap, cluster: Option<ClusterId>) -> Vec<SessionSecret> {
    let values = [false, true].into_iter().filter_map(|is_secure| read(headers, &name(cluster, is_secure)));
    values.map(SessionSecret).collect()
}

/// Returns true if the browser uses HTTPS. Behind a gateway or a proxy, only `Origin` tells.
pub(super) fn is_secure(headers: &HeaderMap, is_tls: bool) -> bool {
    match headers.get(ORIGIN).and_then(|origin| origin.to_str().ok()?.split_once("://")) {
        Some((scheme, _)) => scheme == "https",
        None => is_tls && !headers.contains_key(VIA),
    }
}

/// Returns the value of a cookie. The header is read as bytes, because it also carries the cookies of other
/// applications on the host, in any encoding.
fn read(headers: &HeaderMap, name: &str) -> Option<String> {
    let mut pairs =
        headers.get_all(COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let value = pairs.find_map(|pair| pair.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="))?;
    let (value, _) = form_urlencoded::parse(value).next()?;
    Some(Cow::into_owned(value))
}

/// Returns the chosen language of the viewer, or else that of the browser.
pub(super) fn language(headers: &HeaderMap) -> Language {
    let chosen = read(headers, LANGUAGE).and_then(|tag| Language::from_tag(&tag));
    let accepted = || headers.get(ACCEPT_LANGUAGE).and_then(|value| value.to_str().ok());
    chosen.unwrap_or_else(|| Language::accepted(accepted().unwrap_or_default()))
}

/// Stores a session until the browser ends, or with `None` removes it.
pub(super) fn set_session(
    session: Option<&SessionSecret>,
    cluster: Option<ClusterId>,
    is_secure: bool,
) -> Option<HeaderValue> {
    let name = name(cluster, is_secure);
    let (value, age) = session.map_or(("", "; Max-Age=0"), |session| (&session.0, ""));
    let secure = if is_secure { "; Secure" } else { "" };
    HeaderValue::try_from(format!("{name}={value}; Path={ROOT}{age}; HttpOnly; SameSite=Lax{secure}")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: ClusterId = ClusterId(10);

    fn converted(path: &str, headers: &[(&'static str, &str)]) -> (String, Option<String>) {
        let mut request = Request::builder().uri(path).body(()).unwrap();
        for (name, value) in headers {
            request.headers_mut().append(*name, value.parse().unwrap());
        }
        as_client_request(&mut request, Some(CLUSTER));
        let session = request.extensions().get::<SessionSecret>().map(|session| session.0.clone());
        (request.uri().to_string(), session)
    }

    #[test]
    fn the_api_takes_the_cookie_only_from_the_page() {
        let name = name(Some(CLUSTER), false);
        let cookies = format!("kenger_token_b=other; {name}=x%3By; kenger_language=zh-CN");
        let cookie = ("cookie", cookies.as_str());
        let (page, token) = (("x-kenger-page", "1"), Some("x;y".to_owned()));
        assert_eq!(converted("/ui/?q=a", &[cookie]), ("/ui/?q=a".to_owned(), token.clone()));
        assert_eq!(
            converted("/ui/api/upstream/x?ns=a", &[cookie]),
            ("/api/upstream/x?ns=a".to_owned(), None)
        );
        assert_eq!(
            converted("/ui/api/upstream/x?ns=a", &[cookie, page]),
            ("/api/upstream/x?ns=a".to_owned(), token)
        );
        assert_eq!(converted("/api/upstream/x", &[cookie, page]), ("/api/upstream/x".to_owned(), None));
    }

    #[test]
    fn the_cookie_is_secure_if_the_browser_uses_https() {
        for (header, value, is_tls, expected) in [
            (ORIGIN, "null", true, true),
            (ORIGIN, "null", false, false),
            (ORIGIN, "https://proxy.example", false, true),
            (ORIGIN, "http://127.0.0.1:8081", true, false),
            (VIA, "1.1 kenger", true, false),
        ] {
            let headers = HeaderMap::from_iter([(header, HeaderValue::from_static(value))]);
            let session = SessionSecret("secret".to_owned());
            let cookie = set_session(Some(&session), Some(CLUSTER), is_secure(&headers, is_tls)).unwrap();

            let (pair, attributes) = cookie.to_str().unwrap().split_once(';').unwrap();
            assert_eq!(attributes.contains("Secure"), expected, "{value}");
            assert_eq!(converted("/ui/", &[("cookie", pair)]).1, Some(session.0));
        }
    }

    #[test]
    fn other_cookies_may_contain_any_bytes() {
        for other in
            ["name=张三".as_bytes(), b"\xd5\xc5=\xc8\xfd", b"nameless", b"a=\"b", b"kenger_language_2=en"]
        {
            let own = format!("; {}=secret;kenger_language=zh-CN; ", name(Some(CLUSTER), false));
            let cookies = [other, own.as_bytes(), other].concat();
            let mut request = Request::builder().uri(ROOT).header(COOKIE, cookies).body(()).unwrap();

            as_client_request(&mut request, Some(CLUSTER));

            assert_eq!(request.extensions().get::<SessionSecret>().unwrap().0, "secret");
            assert_eq!(Some(language(request.headers())), Language::from_tag("zh-CN"));
        }
    }
}
