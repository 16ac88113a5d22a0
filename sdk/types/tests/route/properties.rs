//! Compares the matcher with a naive model, on seeded random routes and requests.

use std::collections::BTreeSet;

use fastrand::Rng;
use kenger_types::route::{MatchError, Route, RouteKey, RouteResolver, RouteTable};
use percent_encoding::percent_decode_str;

use crate::table;

const LABELS: [&str; 6] = ["a", "b", "ab", "shop", "x-1", "www"];
const SEGMENTS: [&str; 3] = ["api", "admin", "a"];
/// Pieces of a target that some server reads differently than the gateway.
const SPECIAL: [&str; 14] =
    ["/", ".", "..", "%2e", "%2e%2E", "%2F", "%5c", "\\", ";", ";v=1", "%3B", "%61", "#", "?"];

fn random_host(random: &mut Rng) -> String {
    let labels: Vec<_> = (0..random.usize(1..=5)).map(|_| random.choice(LABELS).unwrap()).collect();
    labels.join(".")
}

/// Scans all routes, as the manual describes the precedence. `host` is in lower case, and `path` is taken literally.
fn model<'a>(table: &'a RouteTable<()>, host: &str, path: &str) -> Option<&'a RouteKey> {
    let keys = || table.iter().map(|(key, ())| key);
    let matches_host = |key: &&RouteKey| match key.host.wildcard_suffix() {
        Some(suffix) => host.ends_with(suffix),
        None => key.host.as_str() == host,
    };
    let matches_path = |key: &&RouteKey| match key.path.as_str() {
        exact if key.exact => path == exact,
        prefix => prefix == "/" || format!("{path}/").starts_with(&format!("{prefix}/")),
    };

    let best = keys()
        .filter(matches_host)
        .max_by_key(|key| key.host.wildcard_suffix().map_or(usize::MAX, str::len))?;
    let candidates = keys().filter(|key| key.host == best.host).filter(matches_path);
    candidates.max_by_key(|key| (key.exact, key.path.as_str().len()))
}

/// Caddy's CVE-2026-27588: above 100 hosts, a faster matcher took over, and it was case-sensitive.
#[test]
fn hosts_match_in_any_letter_case_at_any_table_size() {
    for size in [1, 100, 1_000] {
        let mut random = Rng::with_seed(size as u64);
        let mut patterns = BTreeSet::new();
        while patterns.len() < size {
            let wildcard = if random.u8(..4) == 0 { "*." } else { "" };
            patterns.insert(format!("{wildcard}{}", random_host(&mut random)));
        }
        let table = table(patterns.iter().map(String::as_str));

        let routed = patterns.iter().map(|pattern| pattern.replace('*', "sub.domain"));
        let others: Vec<_> = (0..200).map(|_| random_host(&mut random)).collect();
        for host in routed.chain(others) {
            let mut sent: String =
                host.chars().map(|c| if random.bool() { c.to_ascii_uppercase() } else { c }).collect();
            sent += random.choice(["", ".", ":443", ".:8080"]).unwrap();

            let found = table.find(sent.as_bytes(), b"/").ok().map(|found| found.key);
            assert_eq!(found, model(&table, &host, "/"), "{sent} among {size} hosts");
        }
    }
}

/// Returns the paths that servers derive from a raw one: by any selection of these steps.
fn interpretations(raw: &str) -> BTreeSet<String> {
    let drop_parameters: fn(&str) -> String = |path| {
        let names: Vec<_> = path.split('/').map(|segment| segment.split(';').next().unwrap()).collect();
        names.join("/")
    };
    let steps: [fn(&str) -> String; 9] = [
        drop_parameters,
        resolve_dots,
        |path| path.replace("%2e", ".").replace("%2E", ".").replace("%61", "a"),
        |path| percent_decode_str(path).decode_utf8_lossy().into_owned(),
        |path| path.replace('\\', "/"),
        drop_parameters,
        resolve_dots,
        |path| path.replace("///", "/").replace("//", "/"),
        resolve_dots,
    ];

    let mut paths = BTreeSet::from([raw.to_owned()]);
    for step in steps {
        paths.extend(Vec::from_iter(paths.iter().map(|path| step(path))));
    }
    paths
}

/// RFC 3986, section 5.2.4. Some servers add no slash for a final dot segment, so this tries that for `.`.
fn resolve_dots(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => drop(segments.pop()),
            name => segments.push(name),
        }
    }
    segments.extend(path.ends_with("/..").then_some(""));
    format!("/{}", segments.join("/"))
}

fn random_table(random: &mut Rng) -> RouteTable<()> {
    let key = |_| {
        let path: String =
            (0..random.usize(..3)).flat_map(|_| ["/", random.choice(SEGMENTS).unwrap()]).collect();
        let (exact, end) = random.choice([("", ""), ("", ""), ("=", ""), ("=", "/")]).unwrap();
        (format!("*{exact}{path}{end}").parse().unwrap(), ())
    };
    (0..6).map(key).collect()
}

fn random_target(random: &mut Rng) -> String {
    let mut target = "/".to_owned();
    for _ in 0..random.usize(..7) {
        let pieces = random.choice([&SEGMENTS[..], &["/"], &SPECIAL]).unwrap();
        target += random.choice(pieces).unwrap();
    }
    target
}

/// Traefik's GHSA-fvhj-4qfh-q2hm: `/#/../admin` was matched as `/` and forwarded as `/%23/../admin`.
#[test]
fn what_was_matched_is_forwarded_and_no_server_reads_it_as_another_route() {
    let mut random = Rng::with_seed(1);
    let mut accepted = 0;

    for _ in 0..500 {
        let table = random_table(&mut random);
        for _ in 0..100 {
            let target = random_target(&mut random);
            let sent = target.split('#').next().unwrap();
            let path = sent.split('?').next().unwrap();

            match table.find(b"shop.example", target.as_bytes()) {
                Ok(found) => {
                    accepted += 1;
                    assert_eq!(found.forwarded_target(false).concat(), sent.as_bytes());
                    assert!(found.forwarded_target(true).concat().starts_with(b"/"), "{target}");
                    for read in interpretations(path) {
                        let keys = || table.iter().map(|(key, ())| key.to_string()).collect::<Vec<_>>();
                        assert_eq!(
                            model(&table, "", &read),
                            Some(found.key),
                            "{target} as {read} in {:?}",
                            keys()
                        );
                    }
                }
                Err(MatchError::NoRoute) => assert_eq!(model(&table, "", path), None, "{target}"),
                Err(MatchError::UnsafePath(_)) => {
                    assert!(path.contains(['.', '%', ';', '\\']) || path.contains("//"), "{target}");
                }
            }
        }
    }
    assert!(accepted > 10_000, "only {accepted} requests had a route");
}

#[test]
fn every_restricted_route_that_a_server_may_read_is_a_guard() {
    let mut random = Rng::with_seed(2);
    let mut guarded = 0;

    for _ in 0..300 {
        let table = random_table(&mut random);
        let routes = table.iter().map(|(key, ())| {
            let mut route = Route::to_namespace("web".parse().unwrap());
            route.maintenance = true;
            (key.clone(), route)
        });
        let resolver = RouteResolver::new(routes.collect(), |route| route);

        for _ in 0..100 {
            let target = random_target(&mut random);
            let Ok(resolved) = resolver.resolve(b"a", target.as_bytes()) else { continue };
            for read in interpretations(target.split(['?', '#']).next().unwrap()) {
                let key = model(&table, "", &read).unwrap();
                if key != resolved.found.key {
                    guarded += 1;
                    assert!(
                        resolved.guards.iter().any(|guard| guard.0 == *key),
                        "{target} as {read} evades {key}"
                    );
                }
            }
        }
    }
    assert!(guarded > 1_000, "only {guarded} readings had another route");
}
