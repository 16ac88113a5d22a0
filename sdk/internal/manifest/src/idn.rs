//! Internationalized domain names. Clients send them in Punycode, so routes have that form.

use kenger_types::{Invalid, parse};
use percent_encoding::percent_decode_str;

/// Converts the host in a URL or in the key of a route to ASCII, as browsers do (UTS 46).
///
/// # Errors
/// The host is not a valid domain name.
pub fn to_ascii(text: &str) -> Result<String, Invalid> {
    let text = parse::trim(text);
    let after_scheme = text.split_once("://").filter(|(scheme, _)| !scheme.contains('/'));
    let rest = after_scheme.map_or(text, |(_, rest)| rest);
    let authority = rest.split(['/', '?', '#', ':', '=']).next().unwrap_or_default();
    let host = authority.rsplit('@').next().unwrap_or_default();
    if host.is_ascii() {
        return Ok(text.to_owned());
    }

    let ascii = idna::domain_to_ascii(host)
        .map_err(|_| Invalid(format!("{host:?} is not a valid internationalized domain name")))?;
    Ok(text.replacen(host, &ascii, 1))
}

/// Returns a host, a URL or the key of a route as people read it: without Punycode (RFC 3492) and percent-encoding.
pub fn to_unicode(text: &str) -> String {
    let is_separator = |char: char| !char.is_ascii_alphanumeric() && char != '-';
    let decode = |piece: &str| {
        let label = piece.trim_end_matches(is_separator);
        let decoded = label.strip_prefix("xn--").and_then(idna::punycode::decode_to_string);
        decoded.map_or_else(|| piece.to_owned(), |decoded| decoded + &piece[label.len()..])
    };

    let decoded: String = text.split_inclusive(is_separator).map(decode).collect();
    percent_decode_str(&decoded).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_and_paths_are_shown_as_they_were_typed() {
        assert_eq!(to_unicode("edge@*.xn--fsqu00a.test=/%E8%BD%A6"), "edge@*.例子.test=/车");
        assert_eq!(to_unicode("shop-xn--a.test:80/100%"), "shop-xn--a.test:80/100%");
    }

    #[test]
    fn only_the_host_is_converted() {
        for (typed, ascii) in [
            ("https://Bücher.example:8443/bücher", "https://xn--bcher-kva.example:8443/bücher"),
            ("internal@*.bücher.example=/", "internal@*.xn--bcher-kva.example=/"),
            ("shop。example", "shop.example"),
            ("/to/https://bücher.example", "/to/https://bücher.example"),
        ] {
            assert_eq!(to_ascii(typed).unwrap(), ascii);
        }
    }
}
