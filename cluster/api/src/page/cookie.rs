//! The token and the language of a browser, in cookies.
//!
//! Scripts cannot read the token. Browsers do not distinguish the ports of a host, so other servers there can receive it. The path
//! `/ui/` keeps it out of most requests to them, and gateways remove it before they forward a request. The cookie's name has the
//! cluster, so that a browser can be logged in to several clusters through ports of one host.

use std::borrow::Cow;

use axum::http::header::{ACCEPT_LANGUAGE, AUTHORIZATION, COOKIE};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, Uri};
use kenger_page::Language;
use kenger_types::ClusterId;
use kenger_types::api::PAGE_TOKEN_COOKIE;
use kenger_types::api::header::API_TOKEN;

/// The page is below this path.
pub(crate) const ROOT: &str = "/ui/";
/// Below this path, the page finds the API.
const API: &str = "/ui/api/";
const LANGUAGE: &str = "kenger_language";
/// Requests for the API need this header. Pages of other sites cannot send it, because browsers ask the member first (CORS).
pub(super) const PAGE: HeaderName = HeaderName::from_static("x-kenger-page");

/// Turns a request of the page into a request of any other client: moves the token into a header, and finds the path of the API.
pub(crate) fn as_client_request<B>(request: &mut Request<B>, cluster: Option<ClusterId>) {
    let path = request.uri().path();
    if !path.starts_with(ROOT) {
        return;
    }
    let is_for_api = path.starts_with(API);
    let headers = request.headers();
    // Other schemes than Bearer are for a proxy before the member.
    let is_bearer =
        |value: &HeaderValue| value.as_bytes().get(..7).is_some_and(|it| it.eq_ignore_ascii_case(b"bearer "));
    let has_token = headers.contains_key(API_TOKEN) || headers.get(AUTHORIZATION).is_some_and(is_bearer);
    let is_from_page = !is_for_api || headers.contains_key(PAGE);
    if !has_token
        && is_from_page
        && let Some(token) =
            read(headers, &name(cluster)).and_then(|token| HeaderValue::from_str(&token).ok())
    {
        request.headers_mut().insert(HeaderName::from_static(API_TOKEN), token);
    }
    if is_for_api
        && let Some(target) =
            request.uri().path_and_query().and_then(|target| target.as_str().strip_prefix("/ui"))
        && let Ok(uri) = target.parse::<Uri>()
    {
        *request.uri_mut() = uri;
    }
}

/// Returns the name of the cookie with the token.
fn name(cluster: Option<ClusterId>) -> String {
    cluster.map_or_else(|| PAGE_TOKEN_COOKIE.to_owned(), |cluster| format!("{PAGE_TOKEN_COOKIE}_{cluster}"))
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

/// Stores the token until the browser ends.
pub(super) fn set_token(token: &[u8], cluster: Option<ClusterId>) -> Option<HeaderValue> {
    let value: String = form_urlencoded::byte_serialize(token).collect();
    HeaderValue::try_from(format!("{}={value}; Path={ROOT}; HttpOnly; SameSite=Lax", name(cluster))).ok()
}

pub(super) fn forget_token(cluster: Option<ClusterId>) -> Option<HeaderValue> {
    HeaderValue::try_from(format!("{}=; Path={ROOT}; Max-Age=0; HttpOnly; SameSite=Lax", name(cluster))).ok()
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
        let token = request.headers().get(API_TOKEN).map(|token| token.to_str().unwrap().to_owned());
        (request.uri().to_string(), token)
    }

    #[test]
    fn the_api_takes_the_cookie_only_from_the_page() {
        let name = name(Some(CLUSTER));
        let cookies = format!("kenger_token_b=other; {name}=x%3By; kenger_language=zh-CN");
        let cookie = ("cookie", cookies.as_str());
        let (page, token) = (("x-kenger-page", "1"), Some("x;y".to_owned()));
        assert_eq!(converted("/ui/?q=a", &[cookie]), ("/ui/?q=a".to_owned(), token.clone()));
        assert_eq!(converted("/ui/api/x?ns=a", &[cookie]), ("/api/x?ns=a".to_owned(), None));
        assert_eq!(converted("/ui/api/x?ns=a", &[cookie, page]), ("/api/x?ns=a".to_owned(), token));
        assert_eq!(converted("/api/x", &[cookie, page]), ("/api/x".to_owned(), None));
        let own = ("x-api-token", "own");
        assert_eq!(converted("/ui/", &[cookie, own]), ("/ui/".to_owned(), Some("own".to_owned())));
    }

    #[test]
    fn any_token_survives_the_cookie() {
        let token = "a;b,c\"d%20+e=f\\g";
        let cookie = set_token(token.as_bytes(), Some(CLUSTER)).unwrap();
        let pair = cookie.to_str().unwrap().split(';').next().unwrap().to_owned();
        assert_eq!(converted("/ui/", &[("cookie", &pair)]).1.as_deref(), Some(token));
    }

    #[test]
    fn other_cookies_may_contain_any_bytes() {
        for other in
            ["name=张三".as_bytes(), b"\xd5\xc5=\xc8\xfd", b"nameless", b"a=\"b", b"kenger_language_2=en"]
        {
            let own = format!("; {}=secret;kenger_language=zh-CN; ", name(Some(CLUSTER)));
            let cookies = [other, own.as_bytes(), other].concat();
            let mut request = Request::builder().uri(ROOT).header(COOKIE, cookies).body(()).unwrap();

            as_client_request(&mut request, Some(CLUSTER));

            assert_eq!(request.headers()[API_TOKEN], "secret");
            assert_eq!(Some(language(request.headers())), Language::from_tag("zh-CN"));
        }
    }
}
