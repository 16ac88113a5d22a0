//! Whatever the routes and the request are, what was matched is what is forwarded, and a redirect stays on its host.

use kenger_types::route::{RedirectUrl, RouteKey, RouteTable};

/// Reads `bytes` as lines: a `Host` header, a request target, and then keys of routes or URLs of redirects.
pub fn check_routes(bytes: &[u8]) {
    let mut lines = bytes.split(|byte| *byte == b'\n');
    let (Some(host), Some(target)) = (lines.next(), lines.next()) else { return };
    let texts: Vec<_> = lines.filter_map(|line| str::from_utf8(line).ok()).collect();

    let table: RouteTable<()> = texts.iter().filter_map(|text| Some((parse_key(text)?, ()))).collect();
    let outcome = |host| table.find(host, target).map(|found| found.key);
    assert_eq!(outcome(&host.to_ascii_uppercase()), outcome(host));
    let Ok(found) = table.find(host, target) else { return };

    let sent = target.split(|byte| *byte == b'#').next().unwrap_or_default();
    let forwarded = found.forwarded_target(false).concat();
    assert!(forwarded == sent || forwarded == [b"/", sent].concat());
    assert_eq!(table.find(host, &forwarded).map(|again| again.key), Ok(found.key));

    let [slash, rest] = found.forwarded_target(true);
    assert!(
        sent.ends_with(rest) && matches!([slash, rest].concat()[..], [b'/', ..] | [b'*'] | [b'*', b'?', ..])
    );

    for url in texts.iter().filter_map(|text| text.parse::<RedirectUrl>().ok()) {
        assert_eq!(url.as_str().parse().as_ref(), Ok(&url));
        for strip_prefix in [false, true] {
            let location = found.redirect_location(&url, strip_prefix);
            assert!(location.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\'), "{location:?}");
            assert_eq!(authority(&location), authority(url.as_str()), "{location:?}");
        }
    }
}

/// Members store the canonical spelling, and gateways must read it as the same key.
fn parse_key(text: &str) -> Option<RouteKey> {
    let key: RouteKey = text.parse().ok()?;
    assert_eq!(key.to_string().parse().as_ref(), Ok(&key), "{text:?}");
    Some(key)
}

/// RFC 3986, section 3.2.
fn authority(url: &str) -> Option<&str> {
    let rest = ["https://", "http://", "//"].iter().find_map(|start| url.strip_prefix(start))?;
    rest.split(['/', '?', '#']).next()
}
