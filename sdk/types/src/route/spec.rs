//! What a route does with its requests.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;

use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::Value;

use super::headers::{HeaderEdits, HeaderName};
use super::key::RouteKey;
use super::password::{PasswordHash, UserName};
use super::redirect::RedirectUrl;
use super::secrets::{WITHHELD_HASH, WITHHELD_VALUE};
use super::values::{REQUESTS_MAX, Rate, Timeout};
use crate::address::Network;
use crate::policy::HostHeader;
use crate::resource::{Descriptor, FieldError, Kind, Quota, ResourceName, Scope, Spec, Visibility};
use crate::{ByteSize, Invalid, NamespaceName};

/// RFC 9110, section 15.4.
const REDIRECT_STATUSES: [u16; 5] = [301, 302, 303, 307, 308];
/// Permanent, and keeps the method.
const REDIRECT_STATUS_DEFAULT: u16 = 308;
/// The stored `status` of a [restricted](Route::is_restricted) route. A gateway of release 0.4 cannot parse it, and responds
/// with 404 instead of ignoring the restriction.
const RESTRICTED: &str = "restricted";
const USERS_MAX: usize = 32;
/// Each request is compared with each network.
const NETWORKS_MAX: usize = 256;
const PROXY_HEADERS_MAX: usize = 32;
const ERROR_PAGE_MAX_BYTES: usize = 32 << 10;

/// The spec of a route. It has either a namespace or a redirect. The resource's name is a [`RouteKey`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Route {
    /// Requests are forwarded to the nodes of this namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<NamespaceName>,
    /// Requests are redirected here, with their path and query appended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redirect: Option<RedirectUrl>,
    /// The status of the redirect, instead of 308.
    #[serde(deserialize_with = "read_status", skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// Removes the route's path from the path that is forwarded or appended.
    #[serde(skip_serializing_if = "Not::not")]
    pub strip_prefix: bool,
    /// Serves plain HTTP instead of redirecting it to HTTPS.
    #[serde(skip_serializing_if = "Not::not")]
    pub allow_http: bool,
    /// Changes to requests.
    #[serde(skip_serializing_if = "HeaderEdits::is_empty")]
    pub request_headers: HeaderEdits,
    /// Changes to responses.
    #[serde(skip_serializing_if = "HeaderEdits::is_empty")]
    pub response_headers: HeaderEdits,
    /// Buffers bodies, so that slow clients do not occupy nodes. On by default.
    #[serde(skip_serializing_if = "is_true")]
    pub buffer: bool,
    /// Compresses responses with gzip.
    #[serde(skip_serializing_if = "Not::not")]
    pub compress: bool,
    /// Larger request bodies get 413.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body_max: Option<ByteSize>,
    /// The limit for each client at each gateway. Further requests get 429.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<Rate>,
    /// Requests that an idle client may send without a pause. By default, those of one period of the rate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub burst: Option<u32>,
    /// Overrides the response timeout of the policy and the gateway.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Timeout>,
    /// Clients outside these networks get 403. Since release 0.5, like the following fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_from: Option<Vec<Network>>,
    /// Clients must log in as one of these users, by Basic authentication.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passwords: Option<BTreeMap<UserName, PasswordHash>>,
    /// Requests get 503.
    #[serde(skip_serializing_if = "Not::not")]
    pub maintenance: bool,
    /// The HTML that browsers get for the gateway's own errors. `{{status}}` and `{{message}}` are replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_page: Option<String>,
    /// Clients in these networks are served during maintenance. Since release 0.6.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub maintenance_allow_from: Option<Vec<Network>>,
    /// Headers that change the path, and that the trusted proxy always sets itself. All routes with this host and namespace
    /// forward them, although one has a restriction or a rate limit. Since release 0.7.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_proxy_headers: Option<BTreeSet<HeaderName>>,
}

/// What happens to the requests of a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action<'a> {
    /// They are forwarded to a node of the namespace.
    Forward(&'a NamespaceName),
    /// They are redirected.
    Redirect {
        /// The base of the location.
        url: &'a RedirectUrl,
        /// The status of the response.
        status: u16,
    },
    /// The reader may not see the route's namespace. The requests get 404 instead of matching a less specific route.
    Hidden,
}

impl Route {
    /// Returns a route to a namespace, with default options.
    pub fn to_namespace(namespace: NamespaceName) -> Self {
        Self { namespace: Some(namespace), ..Self::default() }
    }

    /// Returns what happens to requests.
    pub fn action(&self) -> Action<'_> {
        match (&self.namespace, &self.redirect) {
            (Some(namespace), _) => Action::Forward(namespace),
            (None, Some(url)) => {
                Action::Redirect { url, status: self.status.unwrap_or(REDIRECT_STATUS_DEFAULT) }
            }
            (None, None) => Action::Hidden,
        }
    }

    /// Returns the rate and the burst.
    pub fn rate_limit(&self) -> Option<(Rate, u32)> {
        self.rate.map(|rate| (rate, self.burst.unwrap_or(rate.requests())))
    }

    /// Returns whether the route has allowed networks or passwords, or is in maintenance.
    pub fn is_restricted(&self) -> bool {
        self.allow_from.is_some() || self.passwords.is_some() || self.maintenance
    }

    /// Returns whether the route has a restriction or a rate limit. Since release 0.7.
    pub fn is_guard(&self) -> bool {
        self.is_restricted() || self.rate.is_some()
    }

    /// Returns false if the route with this stored spec is certainly no [guard](Self::is_guard). Much faster than parsing it.
    pub fn may_be_guard(spec: &Spec) -> bool {
        spec.json().contains(RESTRICTED) || spec.json().contains("\"rate\"")
    }

    /// Returns whether the route has placeholders for its password hashes or request headers, because the reader's token may not
    /// see them. Such a route cannot be written.
    pub fn is_withheld(&self) -> bool {
        self.passwords.iter().flatten().any(|(_, hash)| hash.as_str() == WITHHELD_HASH)
            || self.request_headers.added().any(|(_, value)| value == WITHHELD_VALUE)
    }

    /// Returns whether this route may serve a request that a node could read as one of `other`: the client then reaches no
    /// other namespace, and evades no protection.
    pub fn may_serve(&self, other: &Self) -> bool {
        // Each route counts its own requests.
        self.forwards_like(other)
            && self.rate.or(other.rate).is_none()
            && (other.allow_from.is_none() || self.allow_from == other.allow_from)
            && (other.passwords.is_none() || self.passwords == other.passwords)
            && (!other.maintenance
                || (self.maintenance && self.maintenance_allow_from == other.maintenance_allow_from))
    }

    /// As [`Route::may_serve`], for a request that passes the restrictions and rate limits of both routes.
    pub(super) fn forwards_like(&self, other: &Self) -> bool {
        // Names every field, so that a new one gets a decision here.
        let Self {
            namespace,
            redirect,
            status: _,
            strip_prefix,
            allow_http,
            request_headers,
            response_headers,
            buffer: _,
            compress: _,
            body_max,
            rate: _,
            burst: _,
            timeout: _,
            allow_from: _,
            passwords: _,
            maintenance: _,
            error_page: _,
            maintenance_allow_from: _,
            keep_proxy_headers: _,
        } = self;

        // Without its prefix, the path could lead above the node's root.
        !*strip_prefix
            && (namespace, redirect) == (&other.namespace, &other.redirect)
            && (*allow_http, *body_max) == (other.allow_http, other.body_max)
            && *request_headers == other.request_headers
            && response_headers.protects_like(&other.response_headers)
    }

    /// Describes the options that differ from their defaults, by the names of their flags. Omits hashes and the values of headers.
    pub fn options(&self) -> Vec<String> {
        let scalars = [
            self.strip_prefix.then(|| "strip-prefix".to_owned()),
            self.allow_http.then(|| "allow-http".to_owned()),
            (!self.buffer).then(|| "buffer=off".to_owned()),
            self.compress.then(|| "compress".to_owned()),
            self.body_max.map(|size| format!("body-max={size}")),
            self.rate.map(|rate| format!("rate={rate}")),
            self.burst.map(|burst| format!("burst={burst}")),
            self.timeout.map(|timeout| format!("response-timeout={timeout}")),
            self.maintenance.then(|| "maintenance".to_owned()),
            self.error_page.as_ref().map(|_| "error-page".to_owned()),
        ];

        let mut options: Vec<_> = scalars.into_iter().flatten().collect();
        for (flag, networks) in
            [("allow-from", &self.allow_from), ("maintenance-allow-from", &self.maintenance_allow_from)]
        {
            options.extend(networks.iter().flatten().map(|network| format!("{flag}={network}")));
        }
        options.extend(self.passwords.iter().flatten().map(|(user, _)| format!("password-for={user}")));
        options
            .extend(self.keep_proxy_headers.iter().flatten().map(|name| format!("keep-proxy-header={name}")));
        for (side, edits) in [("request", &self.request_headers), ("response", &self.response_headers)] {
            options.extend(edits.set.keys().map(|name| format!("{side}-header={name}")));
            options.extend(edits.remove.iter().map(|name| format!("remove-{side}-header={name}")));
        }
        options
    }

    fn validate_action(&self) -> Result<(), Invalid> {
        let problem = match (&self.namespace, &self.redirect, self.status) {
            (None, None, _) => "a route needs a namespace or a redirect".to_owned(),
            (Some(_), Some(_), _) => "a route has either a namespace or a redirect, not both".to_owned(),
            (Some(_), _, Some(status)) => format!("status {status} applies only to a redirect"),
            (_, _, Some(status)) if !REDIRECT_STATUSES.contains(&status) => {
                format!("status must be one of {REDIRECT_STATUSES:?}, not {status}")
            }
            (None, ..) if self.is_restricted() => {
                "allow_from, passwords and maintenance do not apply to a redirect; turn them off".to_owned()
            }
            (None, ..) if self.maintenance_allow_from.is_some() => {
                "maintenance_allow_from does not apply to a redirect; turn it off".to_owned()
            }
            _ => return Ok(()),
        };
        Err(Invalid(problem))
    }

    fn validate_limits(&self) -> Result<(), Invalid> {
        // nginx reads 0 as unlimited, others as "no body".
        if self.body_max.is_some_and(|size| size.get() == 0) {
            return Err(Invalid("body_max must not be 0; without it, the size is unlimited".to_owned()));
        }

        match self.burst {
            Some(burst) if self.rate.is_none() => {
                Err(Invalid(format!("burst {burst} needs a rate, such as 50/s")))
            }
            None | Some(1..=REQUESTS_MAX) => Ok(()),
            Some(burst) => Err(Invalid(format!("burst must be from 1 to {REQUESTS_MAX}, not {burst}"))),
        }
    }

    /// An empty list could mean all clients or none.
    fn validate_sizes(&self) -> Result<(), Invalid> {
        for (field, size, max, unit) in [
            ("allow_from", self.allow_from.as_ref().map(Vec::len), NETWORKS_MAX, "networks"),
            (
                "maintenance_allow_from",
                self.maintenance_allow_from.as_ref().map(Vec::len),
                NETWORKS_MAX,
                "networks",
            ),
            ("passwords", self.passwords.as_ref().map(BTreeMap::len), USERS_MAX, "users"),
            (
                "keep_proxy_headers",
                self.keep_proxy_headers.as_ref().map(BTreeSet::len),
                PROXY_HEADERS_MAX,
                "headers",
            ),
            ("error_page", self.error_page.as_ref().map(String::len), ERROR_PAGE_MAX_BYTES, "bytes"),
        ] {
            if let Some(size) = size.filter(|size| !(1..=max).contains(size)) {
                return Err(Invalid(format!("{field} must have 1 to {max} {unit}, not {size}")));
            }
        }

        if self.error_page.as_ref().is_some_and(|page| !page.contains('<')) {
            return Err(Invalid("error_page must be HTML, not plain text or the name of a file".to_owned()));
        }
        Ok(())
    }

    fn validate_headers(&self) -> Result<(), Invalid> {
        self.request_headers.validate("request_headers")?;
        self.response_headers.validate("response_headers")?;

        // RFC 9112, section 3.2.
        if self.request_headers.remove.contains("host") {
            return Err(Invalid("request_headers: \"host\" can be set, but not removed".to_owned()));
        }
        if let Some(host) = self.request_headers.set.get("host") {
            host.as_str()
                .parse::<HostHeader>()
                .map_err(|error| Invalid(format!("request_headers: {error}")))?;
        }
        Ok(())
    }
}

/// A [hidden](Action::Hidden) route.
impl Default for Route {
    fn default() -> Self {
        Self {
            namespace: None,
            redirect: None,
            status: None,
            strip_prefix: false,
            allow_http: false,
            request_headers: HeaderEdits::default(),
            response_headers: HeaderEdits::default(),
            buffer: true,
            compress: false,
            body_max: None,
            rate: None,
            burst: None,
            timeout: None,
            allow_from: None,
            passwords: None,
            maintenance: false,
            error_page: None,
            maintenance_allow_from: None,
            keep_proxy_headers: None,
        }
    }
}

impl Kind for Route {
    const NAME: &str = "route";
    const DESCRIPTOR: Descriptor =
        Descriptor::new(Scope::Reference, Visibility::Public, Quota { count: 10_000, bytes: 4 << 20 });

    fn parse_spec(spec: &serde_json::Value) -> Result<Self, FieldError> {
        serde_path_to_error::deserialize(spec)
    }

    fn canonical_name(name: &ResourceName) -> Result<ResourceName, Invalid> {
        name.as_str().parse::<RouteKey>()?.to_string().parse()
    }

    fn validate(&self) -> Result<(), Invalid> {
        if self.is_withheld() {
            return Err(Invalid(
                "its password hashes or request headers were withheld from the token that has read it; export it with an \
                 admin token"
                    .to_owned(),
            ));
        }

        self.validate_action()?;
        self.validate_limits()?;
        self.validate_sizes()?;
        self.validate_headers()
    }

    fn incompatibility_marker(&self) -> Option<(&'static str, &'static str)> {
        self.is_restricted().then_some(("status", RESTRICTED))
    }
}

fn read_status<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u16>, D::Error> {
    let value = Value::deserialize(deserializer)?;
    if value == RESTRICTED { Ok(None) } else { Option::deserialize(value).map_err(de::Error::custom) }
}

fn is_true(value: &bool) -> bool {
    *value
}
