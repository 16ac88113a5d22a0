//! The command `route`.

use clap::{Args, Subcommand};
use kenger_manifest::idn;
use kenger_types::route::{GroupName, HeaderName, HeaderValue, Rate, RedirectUrl, RouteKey, Timeout};
use kenger_types::{ByteSize, Invalid, NamespaceName, parse};

use super::resource::ApplyOptions;
use super::route_access::AccessFlags;
use super::values::{ChangeFlags, Condition, OrDefault, Stale, Switch, WaitOption, or_off};

/// One year, the minimum for the browsers' preload list.
const HSTS_DEFAULT_SECONDS: u32 = 365 * 86_400;

#[derive(Debug, Subcommand)]
pub(crate) enum RouteCommand {
    /// Create a route, or change its target and options
    Set(Box<RouteSetArgs>),
    /// List routes
    #[command(visible_alias = "ls", after_help = "Example: kengerctl route list --ns web")]
    List(RouteListArgs),
    /// Delete a route
    #[command(
        visible_alias = "rm",
        after_help = "Example: kengerctl route delete shop.example.com/api --wait"
    )]
    Delete(RouteDeleteArgs),
    /// Show which route a URL takes and why, the forwarded path, and the certificate
    #[command(after_help = "Example: kengerctl route explain https://shop.example.com/api/cart")]
    Explain {
        /// URL of a request; without a scheme, https
        #[arg(value_parser = idn::to_ascii)]
        url: String,
        /// Group of the gateway that receives the request
        #[arg(long, default_value_t)]
        group: GroupName,
    },
    /// Create and update routes from a TOML or JSON file; short for `apply --kind route`
    #[command(after_help = "Example: kengerctl route apply routes.toml --prune --dry-run")]
    Apply(ApplyOptions),
}

#[derive(Debug, Args)]
pub(crate) struct KeyArgs {
    /// Host and path prefix, such as shop.example.com/api, '*.example.com' or '*'
    #[arg(value_name = "HOST[/PATH]", value_parser = idn::to_ascii)]
    route: String,
    /// Match only this path, and none below it
    #[arg(long)]
    exact: bool,
    /// Group of the gateways that serve the route [default: default]
    #[arg(long)]
    group: Option<GroupName>,
}

impl KeyArgs {
    pub(crate) fn parse(&self) -> Result<RouteKey, Invalid> {
        RouteKey::parse_with(&self.route, self.group.as_ref(), self.exact)
    }
}

#[derive(Debug, Args)]
pub(crate) struct RouteListArgs {
    /// Only routes to this namespace
    #[arg(long, value_name = "NAME")]
    pub(crate) ns: Option<NamespaceName>,
    /// Only routes of this group
    #[arg(long)]
    pub(crate) group: Option<GroupName>,
    #[command(flatten)]
    pub(crate) stale: Stale,
}

#[derive(Debug, Args)]
pub(crate) struct RouteDeleteArgs {
    #[command(flatten)]
    pub(crate) key: KeyArgs,
    #[command(flatten)]
    pub(crate) change: ChangeFlags,
    #[command(flatten)]
    pub(crate) condition: Condition,
    #[command(flatten)]
    pub(crate) wait: WaitOption,
}

const SET_HELP: &str = "\
An existing route keeps the options that you do not name, unless you add --replace. To remove one,
write `--compress=off`, `--rate off` or `--reset-header NAME`.

Examples:
  kengerctl route set shop.example.com web --hsts --wait
  kengerctl route set shop.example.com/api api --strip-prefix --body-max 10M --rate 50/s
  kengerctl route set shop.example.com/admin web --allow-from 192.0.2.0/24 --password-file users.txt
  kengerctl route set www.example.com --redirect https://shop.example.com
";

#[derive(Debug, Args)]
#[command(after_help = SET_HELP)]
pub(crate) struct RouteSetArgs {
    #[command(flatten)]
    pub(crate) key: KeyArgs,
    /// Namespace whose nodes receive the requests; created if it does not exist
    #[arg(value_parser = namespace)]
    pub(crate) ns: Option<NamespaceName>,
    /// Redirect to this URL or path, with the path and query of the request appended
    #[arg(long, value_name = "URL", conflicts_with = "ns", value_parser = redirect)]
    pub(crate) redirect: Option<RedirectUrl>,
    /// Status of the redirect: 301, 302, 303, 307 or 308 [default: 308]
    #[arg(long)]
    pub(crate) status: Option<u16>,
    /// Remove the route's path from the path that is forwarded or appended
    #[arg(long, switch = parse::boolean)]
    pub(crate) strip_prefix: Option<bool>,
    /// Serve plain HTTP instead of redirecting it to HTTPS
    #[arg(long, switch = parse::boolean)]
    pub(crate) allow_http: Option<bool>,
    /// Buffer requests and responses, so that slow clients do not occupy nodes [default: on]
    #[arg(long, switch = parse::boolean)]
    pub(crate) buffer: Option<bool>,
    /// Compress responses with gzip
    #[arg(long, switch = parse::boolean)]
    pub(crate) compress: Option<bool>,
    /// Reset all options that this command does not name
    #[arg(long)]
    pub(crate) replace: bool,
    #[command(flatten)]
    pub(crate) change: ChangeFlags,
    #[command(flatten)]
    pub(crate) condition: Condition,
    #[command(flatten)]
    pub(crate) wait: WaitOption,
    #[command(flatten)]
    pub(crate) limits: LimitFlags,
    #[command(flatten)]
    pub(crate) access: AccessFlags,
    #[command(flatten)]
    pub(crate) headers: HeaderFlags,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Limits")]
pub(crate) struct LimitFlags {
    /// Respond with 413 to larger request bodies, such as 10M; or off
    #[arg(long, value_name = "SIZE", value_parser = or_off(str::parse::<ByteSize>))]
    pub(crate) body_max: Option<OrDefault<ByteSize>>,
    /// Respond with 429 to a client that exceeds this rate at one gateway, such as 50/s or 600/m; or off
    #[arg(long, value_parser = or_off(str::parse::<Rate>))]
    pub(crate) rate: Option<OrDefault<Rate>>,
    /// Requests that an idle client may send without a pause [default: the number in --rate]
    #[arg(long, value_name = "NUMBER", value_parser = burst)]
    pub(crate) burst: Option<OrDefault<u32>>,
    /// Timeout for an exchange with a node that makes no progress; off for quiet streams; default for the policy's
    #[arg(long, value_name = "TIME")]
    pub(crate) response_timeout: Option<OrDefault<Timeout>>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Headers")]
pub(crate) struct HeaderFlags {
    /// Set Strict-Transport-Security, for a year or the given time; or off
    #[arg(long, value_parser = hsts_seconds, switch = hsts_seconds, value_name = "TIME")]
    pub(crate) hsts: Option<OrDefault<u32>>,
    /// Set a request header; repeatable
    #[arg(long, value_name = "NAME: VALUE", value_parser = header)]
    pub(crate) request_header: Vec<(HeaderName, HeaderValue)>,
    /// Set a response header; repeatable
    #[arg(long, value_name = "NAME: VALUE", value_parser = header)]
    pub(crate) response_header: Vec<(HeaderName, HeaderValue)>,
    /// Remove headers from requests
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub(crate) remove_request_header: Vec<HeaderName>,
    /// Remove headers from responses
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub(crate) remove_response_header: Vec<HeaderName>,
    /// Stop setting or removing these headers, in both directions
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub(crate) reset_header: Vec<HeaderName>,
}

fn namespace(text: &str) -> Result<NamespaceName, Invalid> {
    if text.contains([':', '/']) {
        let remedy = "register the address with `kengerctl node register NS HOST:PORT`, or use --redirect";
        return Err(Invalid(format!("expected the name of a namespace; {remedy}")));
    }
    text.parse()
}

fn redirect(text: &str) -> Result<RedirectUrl, Invalid> {
    idn::to_ascii(text)?.parse()
}

fn burst(text: &str) -> Result<OrDefault<u32>, Invalid> {
    OrDefault::parse_with(text, |text| {
        parse::integer(text).ok_or_else(|| Invalid(format!("{text:?} is not a number of requests")))
    })
}

/// `0` is a time and not "off": it tells browsers to forget the host (RFC 6797, section 6.1.1).
fn hsts_seconds(text: &str) -> Result<OrDefault<u32>, Invalid> {
    OrDefault::parse_with(text, parse::seconds).or_else(|error| match parse::boolean(text) {
        Ok(true) => Ok(OrDefault::Value(HSTS_DEFAULT_SECONDS)),
        Ok(false) => Ok(OrDefault::Default),
        Err(_) => Err(error),
    })
}

fn header(text: &str) -> Result<(HeaderName, HeaderValue), Invalid> {
    let (name, value) = text
        .split_once([':', '='])
        .ok_or_else(|| Invalid("expected a name and a value, such as 'X-Frame-Options: DENY'".to_owned()))?;
    Ok((name.parse()?, value.parse()?))
}
