//! The URL of a request, as a gateway would receive it.

use kenger_types::route::{HostPattern, MatchError, Resolution, Route, RouteResolver};
use kenger_types::{Invalid, parse};

const SCHEMES: [(&str, bool); 4] = [("https", true), ("http", false), ("wss", true), ("ws", false)];

#[derive(Clone)]
pub(super) struct Url {
    pub(super) is_https: bool,
    pub(super) host: HostPattern,
    pub(super) port: Option<u16>,
    /// Path and query as typed. A URL library would normalize what the gateway rejects.
    pub(super) target: String,
}

impl Url {
    /// The default scheme is `https`.
    pub(super) fn parse(text: &str) -> Result<Self, Invalid> {
        let (scheme, rest) =
            text.split_once("://").filter(|(scheme, _)| !scheme.contains('/')).unwrap_or(("https", text));
        let is_https = parse::keyword(scheme, &SCHEMES)?;

        let (authority, target) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let with_port = authority.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = with_port.map_or((authority, None), |(host, port)| (host, Some(port)));

        match host.parse::<HostPattern>() {
            Ok(host) if host.wildcard_suffix().is_none() => {
                Ok(Self { is_https, host, port, target: target.to_owned() })
            }
            _ => Err(Invalid(format!("{text:?} is not a URL such as https://shop.example.com/cart"))),
        }
    }

    pub(super) fn resolve<'t>(
        &self,
        routes: &'t RouteResolver<Route>,
    ) -> Result<Resolution<'t, '_, Route>, MatchError> {
        routes.resolve(self.host.as_str().as_bytes(), self.target.as_bytes())
    }
}
