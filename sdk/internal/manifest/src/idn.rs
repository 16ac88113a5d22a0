//! Internationalized domain names. Clients send them in Punycode, so routes have that form.

use kenger_types::{Invalid, parse};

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

#[cfg(test)]
mod tests {
    use super::*;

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
