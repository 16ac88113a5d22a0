//! The leader's decisions and `cert list` over the life of a certificate, with time in days.

use std::collections::BTreeSet;
use std::time::Duration;

use kenger_state::{Command, Proposal, ResourceWrite, Schema, State};
use kenger_types::Timestamp;
use kenger_types::certificate::CertificateState::{
    self, Expired, Expiring, Failing, Ineligible, Pending, Renewing, Unused, Valid,
};
use kenger_types::certificate::{
    AcmeSettings, CERTIFICATES_MAX, Certificate, Fingerprint, LETS_ENCRYPT, LETS_ENCRYPT_STAGING, Source,
};
use kenger_types::resource::Kind;
use kenger_types::route::{GroupName, Route};
use serde_json::json;

use super::host::Host;
use super::host::Job::{self, Cancel, CheckRenewal, Order, Probe, Remove};
use super::inventory::Inventory;
use super::record::{ACCOUNT_KEY, AcmeConfig, Backoff, HostRecord, Issued, acme_name, certificate_key};
use super::sharing::Sharing;
use super::{list, missing, schedule};
use crate::trust::SealedKey;

const HOST: &str = "shop.example.com";

fn day(number: u64) -> Timestamp {
    Timestamp::from_unix_ms(number * 86_400_000)
}

fn ninety_days(host: &str, source: Source) -> Certificate {
    Certificate::new(vec![host.to_owned()], Fingerprint::of([host]), day(0), day(90), source)
}

fn issued() -> Issued {
    let renew_at = schedule::renewal(&ninety_days(HOST, Source::Acme), day(0));
    Issued { directory: LETS_ENCRYPT.to_owned(), at: day(0), renew_at, ari_id: None }
}

/// A state without a member, so nothing is ever sent to the CA that it names.
struct Registry(State);

impl Registry {
    fn with_route() -> Self {
        let mut registry = Self(State::default());
        registry.0.apply(&Proposal::new(0, Command::Upgrade { schema: Schema::V4 }));
        registry.configure(|_| {});
        registry.put_key(ACCOUNT_KEY);
        registry.route(HOST);
        registry
    }

    fn with_namespace() -> Self {
        let mut registry = Self::with_route();
        let command = Command::AddNamespace {
            name: "web".parse().unwrap(),
            description: "".parse().unwrap(),
            health_path: "/up".parse().unwrap(),
        };
        registry.0.apply(&Proposal::new(0, command)).result.unwrap();
        registry
    }

    fn with_certificate() -> Self {
        let mut registry = Self::with_route();
        registry.put(&acme_name(HOST), &ninety_days(HOST, Source::Acme));
        registry.put_key(&certificate_key(&acme_name(HOST)));
        registry.put(HOST, &HostRecord { issued: Some(issued()), ..HostRecord::default() });
        registry
    }

    fn write(&mut self, write: ResourceWrite) {
        self.0.apply(&Proposal::new(0, Command::write_resources([write]))).result.unwrap();
    }

    fn put<K: Kind>(&mut self, name: &str, value: &K) {
        self.write(ResourceWrite::put(name, value).unwrap());
    }

    fn put_key(&mut self, name: &str) {
        self.put::<SealedKey>(name, &serde_json::from_value(json!({"sealed": ""})).unwrap());
    }

    fn route(&mut self, name: &str) {
        self.put::<Route>(name, &serde_json::from_value(json!({"redirect": "https://other.test"})).unwrap());
    }

    fn forward(&mut self, name: &str, allow_http: bool) {
        let route = json!({"namespace": "web", "allow_http": allow_http});
        self.put::<Route>(name, &serde_json::from_value(route).unwrap());
    }

    /// Returns the hosts that lack a certificate, if the default group has a gateway with `--https`.
    fn missing(&self) -> Vec<String> {
        missing(&self.0, &BTreeSet::from([GroupName::default()]), day(0)).into_keys().collect()
    }

    fn configure(&mut self, change: impl FnOnce(&mut AcmeConfig)) {
        let mut config = AcmeConfig {
            enabled: true,
            settings: AcmeSettings::new(LETS_ENCRYPT.to_owned()),
            account: String::new(),
        };
        change(&mut config);
        self.write(config.put(&self.0).unwrap());
    }

    fn fail_until(&mut self, until: Timestamp, awaits_probe: bool) {
        let config = AcmeConfig::read(&self.0).unwrap().record.mod_revision;
        let backoff = Backoff { failures: 1, error: String::new(), until, awaits_probe, config };
        self.put(
            HOST,
            &HostRecord { issued: Some(issued()), backoff: Some(backoff), ..HostRecord::default() },
        );
    }

    /// Routes a host, and stores the certificate that all hosts with the same `serial` share.
    fn issue(&mut self, host: &str, serial: &str, at: Timestamp) {
        self.route(host);
        self.put(&acme_name(host), &ninety_days(serial, Source::Acme));
        self.put(host, &HostRecord { issued: Some(Issued { at, ..issued() }), ..HostRecord::default() });
    }

    /// Returns the number of hosts in the order for a host; 0 while it waits.
    fn order_size(&self, host: &str, now: Timestamp) -> usize {
        let Inventory { config, hosts, .. } = Inventory::read(&self.0, now);
        let sharing = Sharing::new(config.as_ref().unwrap(), hosts.values(), now);
        sharing.order(&hosts[host], |_| true).map_or(0, |hosts| hosts.len())
    }

    fn on(&self, number: u64, host: &str) -> (Option<Job>, Option<CertificateState>) {
        let now = day(number);
        let Inventory { config, hosts, .. } = Inventory::read(&self.0, now);
        let job = hosts.get(host).and_then(|host| host.job(config.as_ref(), now));
        (job, list(&self.0, &[], now).find(host).map(|status| status.state))
    }
}

#[test]
fn a_certificate_is_renewed_after_two_thirds_of_its_lifetime() {
    assert_eq!(Registry::with_route().on(0, HOST), (Some(Order), Some(Pending)));

    let registry = Registry::with_certificate();
    assert_eq!(registry.on(59, HOST), (Some(CheckRenewal), Some(Valid)));
    assert_eq!(registry.on(60, HOST), (Some(Order), Some(Renewing)));
    assert_eq!(registry.on(91, HOST), (Some(Order), Some(Expired)));
}

#[test]
fn another_ca_or_a_lost_key_causes_an_order() {
    let mut registry = Registry::with_certificate();
    registry.configure(|config| config.settings.directory = LETS_ENCRYPT_STAGING.to_owned());
    assert_eq!(registry.on(1, HOST).0, Some(Order));

    let mut registry = Registry::with_certificate();
    registry.write(ResourceWrite::delete::<SealedKey>(&certificate_key(&acme_name(HOST))).unwrap());
    assert_eq!(registry.on(1, HOST).0, Some(Order));

    registry.write(ResourceWrite::delete::<SealedKey>(ACCOUNT_KEY).unwrap());
    assert_eq!(registry.on(1, HOST), (None, Some(Failing)));
    assert!(list(&registry.0, &[], day(1)).warnings[0].contains("acme enable"));
}

#[test]
fn a_backoff_ends_with_its_time_or_with_new_settings() {
    let minutes = [1, 2, 3, 4, 5, u32::MAX].map(|failures| schedule::backoff(failures).as_secs() / 60);
    assert_eq!(minutes, [2, 8, 32, 128, 360, 360]);

    let mut registry = Registry::with_certificate();
    registry.fail_until(day(62), false);
    assert_eq!(registry.on(61, HOST), (None, Some(Failing)));
    assert_eq!(registry.on(62, HOST), (Some(Order), Some(Failing)));

    registry.fail_until(day(62), true);
    assert_eq!(registry.on(61, HOST).0, Some(Probe));
    registry.configure(|config| config.settings.profile = Some("other".to_owned()));
    assert_eq!(registry.on(61, HOST), (Some(Order), Some(Renewing)));
}

#[test]
fn no_wait_reaches_the_expiry_of_the_served_certificate() {
    let wait_max =
        |registry: &Registry, now| Inventory::read(&registry.0, now).hosts[HOST].wait_max(now).as_secs();
    let hours =
        |registry: &Registry, days: [u64; 4]| days.map(|number| wait_max(registry, day(number)) / 3_600);

    let mut registry = Registry::with_certificate();
    assert_eq!(hours(&registry, [60, 86, 89, 91]), [168, 24, 6, 6]);
    assert_eq!(wait_max(&registry, day(90)), 120);
    registry.fail_until(day(91), false);
    assert_eq!(registry.on(89, HOST).0, Some(Order), "release 0.4 has stored such times");

    let mut registry = Registry::with_route();
    assert_eq!(hours(&registry, [60, 86, 89, 91]), [168; 4]);
    registry.put("wildcard", &ninety_days("*.example.com", Source::Uploaded));
    registry.put_key(&certificate_key("wildcard"));
    assert_eq!(hours(&registry, [60, 86, 89, 91]), [168, 24, 6, 6]);
}

#[test]
fn times_from_a_clock_that_was_ahead_are_ignored() {
    let mut registry = Registry::with_certificate();
    registry.fail_until(day(366), false);
    assert_eq!(registry.on(1, HOST), (Some(CheckRenewal), Some(Valid)));
    assert_eq!(registry.on(60, HOST), (Some(Order), Some(Renewing)));

    // This wait is short enough, but it begins in the future.
    let mut registry = Registry::with_route();
    let config = AcmeConfig::read(&registry.0).unwrap().record.mod_revision;
    let backoff = Backoff { failures: 1, error: String::new(), until: day(6), awaits_probe: false, config };
    let write =
        ResourceWrite::put(HOST, &HostRecord { backoff: Some(backoff), ..HostRecord::default() }).unwrap();
    registry.0.apply(&Proposal::new(day(5).unix_ms(), Command::write_resources([write]))).result.unwrap();
    assert_eq!([1, 5].map(|number| registry.on(number, HOST).0), [Some(Order), None]);

    let mut registry = Registry::with_certificate();
    let issued = Issued { at: day(89), renew_at: day(90), ..issued() };
    registry.put(HOST, &HostRecord { issued: Some(issued), ..HostRecord::default() });
    assert_eq!([59, 60].map(|number| registry.on(number, HOST).0), [Some(CheckRenewal), Some(Order)]);
}

#[test]
fn a_certificate_without_a_route_stays_until_it_expires() {
    let mut registry = Registry::with_certificate();
    registry.write(ResourceWrite::delete::<Route>(HOST).unwrap());
    assert_eq!(registry.on(89, HOST), (None, Some(Unused)));
    assert_eq!(registry.on(91, HOST).0, Some(Remove));

    registry.fail_until(day(62), false);
    assert_eq!(registry.on(61, HOST).0, Some(Cancel));
}

#[test]
fn while_acme_is_disabled_a_routed_certificate_is_neither_renewed_nor_removed() {
    let mut registry = Registry::with_certificate();
    registry.configure(|config| config.enabled = false);
    assert_eq!(registry.on(80, HOST), (None, Some(Expiring)));
    assert_eq!(registry.on(91, HOST), (None, Some(Expired)));
}

#[test]
fn acme_takes_over_from_an_upload_in_its_last_week_or_on_request() {
    let mut registry = Registry::with_route();
    registry.put("wildcard", &ninety_days("*.example.com", Source::Uploaded));
    registry.put_key(&certificate_key("wildcard"));
    assert_eq!(registry.on(82, HOST), (None, None));
    assert_eq!(registry.on(82, "wildcard").1, Some(Expiring));
    assert_eq!(registry.on(83, HOST).0, Some(Order));

    registry.put(HOST, &HostRecord { is_requested: true, ..HostRecord::default() });
    assert_eq!(registry.on(1, HOST).0, Some(Order));
}

#[test]
fn hosts_that_cannot_have_a_certificate_are_never_ordered() {
    let mut registry = Registry::with_route();
    for route in
        ["*.example.com", "127.0.0.1", "[::1]", "a_b.example.com", "localhost", "db.internal", "shop.test"]
    {
        registry.route(route);
        assert_eq!(registry.on(0, route.trim_matches(['[', ']'])), (None, Some(Ineligible)), "{route}");
    }
    registry.route("*");
    assert_eq!(registry.on(0, "*"), (None, None));

    registry.configure(|config| config.settings.directory = "https://127.0.0.1/directory".to_owned());
    assert_eq!(registry.on(0, "db.internal").0, Some(Order));
    registry.configure(|config| config.settings.groups.extend("public".parse().ok()));
    assert_eq!(registry.on(0, HOST), (None, None));
}

#[test]
fn a_host_lacks_a_certificate_if_it_requires_https_and_nothing_provides_one() {
    let mut registry = Registry::with_namespace();
    for route in [HOST, "*", "*.example.org", "a_b.example.com", "db.internal/api", "plain@plain.internal"] {
        registry.forward(route, false);
    }
    registry.forward("open.internal", true);
    registry.route("redirected.internal");
    assert_eq!(registry.missing(), ["*.example.org", "a_b.example.com", "db.internal"]);

    registry.configure(|config| config.enabled = false);
    assert_eq!(registry.missing(), [""; 0], "TLS is not set up");
    assert!(
        super::missing_without_proxy(&registry.0, &[GroupName::default()].into(), day(0)).contains_key(HOST)
    );

    registry.put("www", &ninety_days("www.example.org", Source::Uploaded));
    assert_eq!(registry.missing(), ["a_b.example.com", "db.internal", HOST]);
    registry.put("wildcard", &ninety_days("*.example.com", Source::Uploaded));
    assert_eq!(registry.missing(), ["db.internal"]);

    let mut fallback = ninety_days("other.test", Source::Uploaded);
    fallback.default = true;
    registry.put("fallback", &fallback);
    assert_eq!(registry.missing(), [""; 0]);
}

#[test]
fn the_quota_stops_new_orders_but_no_renewal() {
    let mut registry = Registry::with_certificate();
    (0..CERTIFICATES_MAX).for_each(|number| registry.route(&format!("{number:04}.example.com")));

    assert_eq!(registry.on(60, "1998.example.com").0, Some(Order));
    assert_eq!(registry.on(60, "1999.example.com"), (None, Some(Ineligible)));
    assert_eq!(registry.on(60, HOST).0, Some(Order));
}

#[test]
fn a_suggested_window_is_followed_within_safe_bounds() {
    let certificate = ninety_days(HOST, Source::Acme);
    let pick = |start, end| schedule::renewal_within(&(day(start)..day(end)), &certificate, &issued(), 7);

    assert_eq!(pick(30, 31).unix_ms(), day(30).unix_ms() + 7);
    assert_eq!([pick(59, 61), pick(31, 30), pick(95, 96)], [day(60), day(60), day(83)]);
    assert_eq!(pick(0, 1).unix_ms(), 3_600_000);
}

#[test]
fn only_many_new_hosts_of_one_domain_share_an_order() {
    let mut registry = Registry::with_route();
    for (domain, count, size) in
        [("a.com", 10, 1), ("b.com", 11, 11), ("c.co.uk", 12, 12), ("d.co.uk", 100, 25)]
    {
        (1..count).for_each(|number| registry.route(&format!("www.site-{number}.{domain}")));
        registry.route(domain);
        assert_eq!(registry.order_size(domain, day(0)), size, "{domain}");
    }
    assert_eq!(registry.order_size(HOST, day(0)), 1);
}

#[test]
fn a_renewal_keeps_the_hosts_of_its_certificate() {
    let mut registry = Registry::with_certificate();
    (0..30).for_each(|number| registry.route(&format!("new-{number}.example.com")));
    (0..3).for_each(|number| registry.issue(&format!("old-{number}.example.com"), "shared", day(0)));

    assert_eq!([HOST, "old-1.example.com"].map(|host| registry.order_size(host, day(60))), [1, 3]);
}

#[test]
fn hosts_that_arrive_one_by_one_stay_within_the_weekly_limit() {
    for interval_seconds in [1, 10, 60] {
        let mut registry = Registry::with_route();
        let mut arrivals = (0..100).map(|number| format!("site-{number}.example.org")).peekable();
        let mut waiting = Vec::new();
        let mut certificates = 0;
        let mut now = day(0);

        while arrivals.peek().is_some() || !waiting.is_empty() {
            waiting.extend(arrivals.next().inspect(|host| registry.route(host)));
            let size = registry.order_size(&waiting[0], now);
            waiting.drain(..size).for_each(|host| registry.issue(&host, &certificates.to_string(), now));
            certificates += u32::from(size > 0);
            now = schedule::after(now, Duration::from_secs(interval_seconds));
        }
        assert!(certificates < 50, "{certificates} at {interval_seconds} s");
        assert!(now < schedule::after(day(0), Duration::from_secs(100 * interval_seconds + 600)));
    }
}

#[test]
fn a_step_does_not_overwrite_a_record_that_has_changed_since_it_was_read() {
    let mut registry = Registry::with_certificate();
    let revision = registry.0.resource::<HostRecord>(HOST).unwrap().record.mod_revision;
    let host = Host { name: HOST.to_owned(), revision, ..Host::default() };

    let requested = HostRecord { is_requested: true, ..HostRecord::default() };
    let steps = [host.put(&requested), host.put(&HostRecord::default()), host.remove()];
    let commands = steps.map(|writes| Command::write_resources(writes.unwrap()));
    let succeeded = commands.map(|command| registry.0.apply(&Proposal::new(0, command)).result.is_ok());
    assert_eq!(succeeded, [true, false, false]);
    assert!(registry.0.resource::<Certificate>(&acme_name(HOST)).is_some());
}
