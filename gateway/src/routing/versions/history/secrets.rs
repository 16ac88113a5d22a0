//! Recognizes credentials in URLs and headers. Errs on the side of a secret.

use kenger_judge::Word;

use crate::head::{RequestHead, fields};

/// A number or a name may be a secret from these lengths on.
const SECRET_DIGITS_MIN: usize = 6;
const SECRET_BYTES_MIN: usize = 16;
/// Parts of the usual names of parameters with credentials, and usual names that only contain one.
const SECRET_PARAMETERS: [&str; 11] =
    ["token", "key", "secret", "pass", "pw", "sig", "auth", "code", "sess", "otp", "nonce"];
const PLAIN_PARAMETERS: [&str; 3] = ["keyword", "keywords", "author"];
/// The same for headers. A proxy that logs users in names them in one.
const SECRET_HEADERS: [&str; 15] = [
    "auth",
    "token",
    "key",
    "secret",
    "pass",
    "sig",
    "sess",
    "jwt",
    "cert",
    "email",
    "user",
    "identity",
    "principal",
    "oidc",
    "ssl-client",
];
const PLAIN_HEADERS: [&str; 2] = ["user-agent", "sec-"];
/// The gateway's cookies only select a version or a node.
const OWN_COOKIES: &[u8] = b"kenger-";

/// The id of an object or a build looks the same.
pub(crate) fn may_have_secret(target: &str) -> bool {
    let is_secret = |(kind, word): (Word, &[u8])| match kind {
        Word::ShortHash | Word::Hash => true,
        Word::Number => word.len() >= SECRET_DIGITS_MIN,
        Word::Name | Word::CamelCase | Word::Version => word.len() >= SECRET_BYTES_MIN,
    };
    let names_secret = |name: &str| {
        !PLAIN_PARAMETERS.contains(&name) && SECRET_PARAMETERS.iter().any(|part| name.contains(part))
    };
    let mut pairs = target.split(['?', ';']).flat_map(|part| url::form_urlencoded::parse(part.as_bytes()));
    pairs.any(|(name, value)| {
        (!value.is_empty() && names_secret(&name.to_lowercase()))
            || value.contains('@')
            || Word::split(name.as_bytes()).chain(Word::split(value.as_bytes())).any(is_secret)
    })
}

/// Returns the first header value or cookie by which a service may recognize the client.
pub(super) fn credential(request: &RequestHead) -> Option<&[u8]> {
    let header = fields(request.as_bytes()).find_map(|(name, value)| {
        let name = String::from_utf8_lossy(name).to_ascii_lowercase();
        let is_plain = PLAIN_HEADERS.iter().any(|start| name.starts_with(start));
        (!is_plain && SECRET_HEADERS.iter().any(|part| name.contains(part))).then_some(value)
    });
    header.or_else(|| request.cookies().find(|cookie| !cookie.is_empty() && !cookie.starts_with(OWN_COOKIES)))
}
