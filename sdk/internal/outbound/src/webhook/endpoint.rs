//! Sends a POST request to the webhook's URL, over a new connection and without following redirects.
//!
//! The path and query of the URL are credentials, so no error contains them.

use std::fmt;
use std::time::Duration;

use hyper::body::Bytes;
use hyper::header::CONTENT_TYPE;
use hyper::{Request, Response};
use kenger_types::parse;
use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use url::Url;

use crate::client::{HttpClient, parse_http_url};

/// Timeout of one request, from name resolution to the end of the response.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Parses the URL of a webhook. Errors do not quote it.
pub fn parse_url(text: &str) -> Result<Url, String> {
    let url = parse_http_url(text)?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err("must not contain a user or password; use a token in the query, or webhook_secret".into());
    }
    Ok(url)
}

/// Reads CA certificates from a PEM file.
pub fn read_ca_file(path: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    parse_roots(&parse::read_text(path)?, path)
}

/// Errors begin with `name`.
pub(super) fn parse_roots(pem: &str, name: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let mut roots = Vec::new();
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        let certificate = certificate.map_err(|_| format!("{name} is not a valid PEM file"))?;
        RootCertStore::empty()
            .add(certificate.clone())
            .map_err(|_| format!("{name} contains an invalid certificate"))?;
        roots.push(certificate);
    }
    if roots.is_empty() {
        return Err(format!("{name} contains no PEM certificate"));
    }
    Ok(roots)
}

/// A JSON body, with additional headers and query parameters.
#[derive(Debug, Default)]
pub(super) struct Post {
    pub(super) query: Vec<(&'static str, String)>,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: String,
}

/// The URL of a webhook. It is displayed without path and query.
pub struct Endpoint {
    url: Url,
    client: HttpClient,
}

impl Endpoint {
    /// An HTTPS endpoint trusts `roots` and the root certificates of the system.
    pub fn new(url: Url, roots: Option<Vec<CertificateDer<'static>>>) -> Result<Self, String> {
        Ok(Self { client: HttpClient::for_url(&url, roots, "webhook_ca_file")?, url })
    }

    pub(super) async fn post(&self, post: Post) -> Result<Response<Vec<u8>>, String> {
        self.client.send(self.request(post)?, TIMEOUT).await
    }

    fn request(&self, post: Post) -> Result<Request<Bytes>, String> {
        let mut url = self.url.clone();
        for (name, value) in &post.query {
            url.query_pairs_mut().append_pair(name, value);
        }

        let mut request = Request::post(url.as_str()).header(CONTENT_TYPE, "application/json; charset=utf-8");
        for (name, value) in post.headers {
            request = request.header(name, value);
        }
        request.body(post.body.into()).map_err(|error| error.to_string())
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.url.scheme(), self.url.authority())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_is_percent_encoded_and_appended_to_the_query() {
        let endpoint = Endpoint::new(parse_url("http://[::1]:81/send?token=a#b").unwrap(), None).unwrap();
        let post = Post { query: vec![("sign", "+/=".to_owned())], ..Post::default() };
        let request = endpoint.request(post).unwrap();

        assert_eq!(request.uri(), "http://[::1]:81/send?token=a&sign=%2B%2F%3D");
        assert_eq!(endpoint.to_string(), "http://[::1]:81");
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_receiver_times_out() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = parse_url(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        let error = Endpoint::new(url, None).unwrap().post(Post::default()).await.unwrap_err();
        assert_eq!(error, "no response within 10s");
    }
}
