//! Recognizes requests for the members' adapters, which the gateway forwards for clients that know only one address.

use std::net::IpAddr;
use std::time::Duration;

use http::header::{AUTHORIZATION, HOST, HeaderMap, ORIGIN};
use http::request::Parts;
use kenger_net::proxied::is_proxied;
use kenger_types::address::is_local_host;
use kenger_types::api::header::API_TOKEN;
use kenger_types::parse;

use crate::config::DefaultToken;

const PREFIXES: [&str; 4] = ["/v1/", "/nacos/", "/compat/", "/v3/discovery:"];
const NACOS_STORES: [&str; 3] = ["/cs/configs", "/cs/config", "/ns/service"];
const NACOS_LISTENER: &str = "/nacos/v1/cs/configs/listener";
const NACOS_WAIT_HEADER: &str = "long-pulling-timeout";
const CONSUL_KV: &str = "/v1/kv/";
/// How long a member may hold a request that another one has failed.
const RETRY_WAIT_MS: u64 = 1_000;
/// Consul's limit for a blocking query, which is longer than Nacos's.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// A member prefers a token that the request has in its protocol's own place. Web pages get none, because a browser on this
/// machine would send their requests. Nor do the clients of a proxy on this machine.
pub(super) fn add_default_token(head: &mut Parts, client: IpAddr, token: &DefaultToken) {
    let has_local_host =
        head.headers.get(HOST).and_then(|host| host.to_str().ok()).is_some_and(is_local_host);
    let is_local_program = client.is_loopback()
        && has_local_host
        && !head.headers.contains_key(ORIGIN)
        && !is_proxied(&head.headers);
    if has(head.uri.path()) && is_local_program && !head.headers.contains_key(API_TOKEN) {
        head.headers.entry(AUTHORIZATION).or_insert_with(|| token.authorization.clone());
    }
}

pub(super) fn has(path: &str) -> bool {
    PREFIXES.iter().any(|prefix| path.starts_with(prefix))
}

/// A repeated publication of a configuration could overwrite a later one. All other writes can be retried.
pub(super) fn is_idempotent(head: &Parts) -> bool {
    let path = head.uri.path().trim_end_matches('/');
    !NACOS_STORES.iter().any(|store| path.ends_with(store)) && !head.uri.path().starts_with(CONSUL_KV)
}

/// Consul's `agent/health` responds with 503 if a service is critical, which is no failure of the member.
pub(super) fn reports_health(response: &HeaderMap) -> bool {
    response.contains_key("x-consul-reason")
}

/// Returns how long a member may hold a blocking query of Consul or a long poll of Nacos; `None` for other requests.
pub(super) fn wait(head: &Parts) -> Option<Duration> {
    let parameter =
        |name: &str| head.uri.query()?.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    let blocks = parameter("index").is_some_and(|index| index != "0") || parameter("hash").is_some();
    let asked = match head.uri.path() {
        NACOS_LISTENER => {
            let header = head.headers.get(NACOS_WAIT_HEADER).and_then(|value| value.to_str().ok());
            header.and_then(parse::integer).map(Duration::from_millis)
        }
        path if path.starts_with("/v1/") && blocks => {
            parameter("wait").and_then(|wait| parse::duration(wait).ok()).filter(|wait| !wait.is_zero())
        }
        _ => return None,
    };
    Some(asked.unwrap_or(WAIT_MAX).min(WAIT_MAX))
}

/// A second full wait would exceed the client's timeout. Both protocols allow an early response without a change.
pub(super) fn shorten_wait(head: &mut Parts) {
    if wait(head).is_none_or(|wait| wait <= Duration::from_millis(RETRY_WAIT_MS)) {
        return;
    }

    // Of two equal parameters, the first counts.
    let target =
        format!("{}?wait={RETRY_WAIT_MS}ms&{}", head.uri.path(), head.uri.query().unwrap_or_default());
    if head.uri.path() == NACOS_LISTENER {
        head.headers.insert(NACOS_WAIT_HEADER, RETRY_WAIT_MS.into());
    } else if let Ok(uri) = target.parse() {
        head.uri = uri;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(target: &str, headers: &[(&str, &str)]) -> Parts {
        let request =
            headers.iter().fold(http::Request::get(target), |it, (name, value)| it.header(*name, *value));
        request.body(()).unwrap().into_parts().0
    }

    #[test]
    fn only_waiting_requests_get_more_time() {
        let seconds = |target, headers| wait(&head(target, headers)).map(|wait| wait.as_secs());
        assert_eq!(seconds("/v1/health/service/a?index=7&wait=1m30s", &[]), Some(90));
        assert_eq!(seconds("/v1/health/service/a?index=7", &[]), Some(600));
        assert_eq!(seconds("/v1/health/service/a?index=0&wait=1m", &[]), None);
        assert_eq!(seconds(NACOS_LISTENER, &[("Long-Pulling-Timeout", "30000")]), Some(30));
        assert_eq!(seconds("/v1/agent/service/a?hash=7f", &[]), Some(600));
    }

    #[test]
    fn a_retry_waits_briefly() {
        for (target, expected_ms) in [
            ("/v1/kv/a?index=7&wait=55s", Some(1_000)),
            ("/v1/kv/a?index=7&wait=5ms", Some(5)),
            ("/v1/kv/a", None),
            (NACOS_LISTENER, Some(1_000)),
        ] {
            let mut head = head(target, &[]);
            shorten_wait(&mut head);
            assert_eq!(wait(&head), expected_ms.map(Duration::from_millis), "{target}");
        }
    }

    #[test]
    fn a_write_of_a_key_is_not_retried() {
        assert!(!is_idempotent(&head("/v1/kv/a?cas=0", &[])));
        assert!(!is_idempotent(&head("/nacos/v2/cs/config/", &[])));
        assert!(is_idempotent(&head(NACOS_LISTENER, &[])));
        assert!(is_idempotent(&head("/v1/agent/service/register", &[])));
    }

    #[test]
    fn only_local_programs_get_the_default_token_and_only_for_adapters() {
        let gets_token = |target, client: [u8; 4], headers| {
            let mut head = head(target, headers);
            add_default_token(&mut head, client.into(), &DefaultToken::new("default").unwrap());
            head.headers.get(AUTHORIZATION).is_some_and(|value| value == "Bearer default")
        };
        const LOCAL: (&str, &str) = ("host", "localhost:8081");

        assert!(gets_token("/v1/agent/self", [127, 0, 0, 1], &[LOCAL]));
        assert!(!gets_token("/v1/agent/self", [192, 0, 2, 1], &[LOCAL]));
        assert!(!gets_token("/api/config/list", [127, 0, 0, 1], &[LOCAL]));
        for other in [
            &[("host", "example.test")][..],
            &[LOCAL, ("origin", "null")],
            &[LOCAL, ("x-api-token", "own")],
            &[LOCAL, ("authorization", "Bearer own")],
        ] {
            assert!(!gets_token("/v1/agent/self", [127, 0, 0, 1], other), "{other:?}");
        }
    }
}
