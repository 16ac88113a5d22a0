//! The spellings of a route's key.

use kenger_types::route::RouteKey;

#[test]
fn each_key_has_one_canonical_spelling() {
    for (typed, canonical) in [
        (" HTTPS://Shop.Example./ ", "shop.example"),
        ("shop.example/*", "shop.example"),
        ("shop.example/api/", "shop.example/api"),
        ("shop.example/API/**", "shop.example/API"),
        ("shop.example=", "shop.example=/"),
        ("shop.example=/api/", "shop.example=/api/"),
        ("/api", "*/api"),
        ("default@*.Shop.example", "*.shop.example"),
        ("internal@shop.example/@team", "internal@shop.example/@team"),
        ("[FD00:0::7]/a", "[fd00::7]/a"),
        ("shop.example/café au", "shop.example/caf%C3%A9%20au"),
        ("shop.example/%61%c3%a9", "shop.example/a%C3%A9"),
    ] {
        let key: RouteKey = typed.parse().unwrap();
        assert_eq!(key.to_string(), canonical);
        assert_eq!(canonical.parse(), Ok(key));
    }
}

#[test]
fn an_invalid_key_is_rejected_with_its_cause() {
    for (typed, cause) in [
        ("", "not a host"),
        ("https:///api", "not a host"),
        ("shop.*", "not a host"),
        ("*shop.example", "not a host"),
        ("a.example,b.example", "not a host"),
        ("192.0.2.300", "not a host"),
        ("shop.example:443", "has a port"),
        ("bücher.example", "Punycode"),
        ("ftp://shop.example", "unknown scheme"),
        ("@shop.example", "the group"),
        ("shop.example//api", "empty segment"),
        ("shop.example/api//", "empty segment"),
        ("shop.example/%2e%2E/api", "dot segment"),
        ("shop.example/*.php", "is a pattern"),
        ("shop.example/users/{id}", "is a pattern"),
        ("shop.example/search?q=1", "query or fragment"),
        ("shop.example/a%2Fb", "must not have '/'"),
        ("shop.example/100%", "must not have '%'"),
        (&format!("shop.example/{}", "é".repeat(100)), "512"),
    ] {
        let error = typed.parse::<RouteKey>().unwrap_err();
        assert!(error.0.contains(cause), "{typed}: {error}");
    }
}

#[test]
fn flags_complete_a_key_but_cannot_contradict_it() {
    let group = "internal".parse().unwrap();
    for typed in ["shop.example/api/", "internal@shop.example=/api/"] {
        let key = RouteKey::parse_with(typed, Some(&group), true).unwrap();
        assert_eq!(key.to_string(), "internal@shop.example=/api/");
    }
    assert!(RouteKey::parse_with("public@shop.example", Some(&group), false).is_err());
}
