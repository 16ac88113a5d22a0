//! The request headers that can make a node route by another path than the gateway has matched.

/// Servers and frameworks replace the path by these, or remove them from its start.
const PATHS: [&str; 15] = [
    // gunicorn, from any peer on its machine.
    "script-name",
    "path-info",
    // The middleware of many WSGI applications, and Pyramid.
    "x-script-name",
    "x-forwarded-script-name",
    "x-vhm-root",
    // IIS, and PHP frameworks that support it.
    "x-original-url",
    "x-rewrite-url",
    // Next.js and Astro.
    "x-invoke-path",
    "x-matched-path",
    "x-middleware-rewrite",
    "x-astro-path",
    // Applications that trust their proxy.
    "x-forwarded-prefix",
    "x-forwarded-path",
    "x-forwarded-uri",
    "x-forwarded-url",
];
/// Applications join these with the path, and parse the result as a URL.
const ORIGINS: [&str; 5] =
    ["forwarded", "x-forwarded-host", "x-forwarded-port", "x-forwarded-proto", "x-forwarded-scheme"];

/// Who has sent such headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PathHeaders {
    None,
    OfClient,
    /// A proxy whose forwarding headers are kept. A CDN also forwards those of its client.
    OfProxy,
}

#[inline]
pub(crate) fn changes_path(name: &[u8], value: &[u8]) -> bool {
    // Most names begin with other letters.
    matches!(name.first().map(u8::to_ascii_lowercase), Some(b'f' | b'p' | b's' | b'x'))
        && is_listed(name, value)
}

#[inline(never)]
fn is_listed(name: &[u8], value: &[u8]) -> bool {
    // WSGI, CGI and PHP do not tell these separators apart.
    let fold = |byte: &u8| if matches!(byte, b'_' | b'.') { b'-' } else { byte.to_ascii_lowercase() };
    let is_name = |known: &&str| known.len() == name.len() && name.iter().map(fold).eq(known.bytes());

    PATHS.iter().any(is_name) || (ORIGINS.iter().any(is_name) && shifts_path(value))
}

/// After an empty host, the path's first segment becomes the host. After a delimiter, the rest of the value becomes the path.
fn shifts_path(value: &[u8]) -> bool {
    let mut elements = value.split(|byte| *byte == b',');
    elements.any(|element| element.trim_ascii().is_empty())
        || value.iter().any(|byte| b"/\\?#".contains(byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_listed_header_is_found_in_the_spelling_of_cgi() {
        for name in PATHS.iter().chain(&ORIGINS) {
            let spelled = name.to_uppercase().replace('-', "_");
            assert!(changes_path(spelled.as_bytes(), b"/x"), "{name}");
            assert_eq!(changes_path(spelled.as_bytes(), b"a, b"), PATHS.contains(name), "{name}");
        }
    }
}
