//! The flags of `route set` that restrict a route and replace its error page.

use std::collections::BTreeSet;
use std::path::Path;

use clap::Args;
use kenger_types::address::Network;
use kenger_types::reason::code;
use kenger_types::route::{HeaderName, Route};
use kenger_types::{Invalid, parse};

use super::values::{List, OrDefault, Switch, or_off};
use crate::{input, password_file};

#[derive(Debug, Args)]
#[command(next_help_heading = "Access")]
pub(crate) struct AccessFlags {
    /// Respond with 403 to clients outside these networks, such as 192.0.2.0/24,2001:db8::/32; or off
    #[arg(long, value_name = "NETWORK,…", value_parser = or_off(parse::list::<Network>))]
    allow_from: Vec<OrDefault<List<Network>>>,
    /// Require a login by one of the USER:PASSWORD lines of this file, which are stored as hashes, or by an htpasswd file; - for standard input; or off
    #[arg(long, value_name = "FILE")]
    password_file: Option<String>,
    /// Respond with 503, except to --maintenance-allow-from
    #[arg(long, switch = parse::boolean)]
    maintenance: Option<bool>,
    /// Serve clients in these networks during maintenance; or off
    #[arg(long, value_name = "NETWORK,…", value_parser = or_off(parse::list::<Network>))]
    maintenance_allow_from: Vec<OrDefault<List<Network>>>,
    /// Forward these headers of a trusted proxy, such as X-Forwarded-Prefix, although a route with this host and namespace is restricted or limited; or off
    #[arg(long, value_name = "NAME,…", value_parser = or_off(parse::list::<HeaderName>))]
    keep_proxy_header: Vec<OrDefault<List<HeaderName>>>,
    /// Show browsers this HTML file for the gateway's own errors, with {{status}} and {{message}} replaced; or off
    #[arg(long, value_name = "FILE")]
    error_page: Option<String>,
}

impl AccessFlags {
    /// Returns the codes of the hazards that a flag with the value `off` asks for.
    pub(crate) fn turned_off(&self) -> impl Iterator<Item = &'static str> {
        let passwords = self.password_file.as_deref().is_some_and(|file| parse::is_keyword(file, "off"));
        let networks = matches!(self.allow_from[..], [OrDefault::Default]);
        let codes = [
            passwords.then_some([code::loses_password, code::bypasses_password]),
            networks.then_some([code::loses_allow_list, code::bypasses_allow_list]),
        ];
        codes.into_iter().flatten().flatten()
    }

    /// Reads the files, and returns a function that applies the flags to a route.
    pub(crate) fn read(&self, warn: &dyn Fn(&str)) -> Result<impl Fn(&mut Route) + use<'_>, Invalid> {
        let passwords = self.password_file.as_deref().map(read_unless_off).transpose()?;
        let passwords = passwords
            .map(|text| text.as_deref().map(|text| password_file::read(text, warn)).transpose())
            .transpose()?;
        let error_page = self.error_page.as_deref().map(read_unless_off).transpose()?;

        let allowed = join("--allow-from", &self.allow_from)?;
        let exempt = join("--maintenance-allow-from", &self.maintenance_allow_from)?;
        let kept = join("--keep-proxy-header", &self.keep_proxy_header)?.map(BTreeSet::from_iter);

        Ok(move |route: &mut Route| {
            if !self.allow_from.is_empty() {
                route.allow_from.clone_from(&allowed);
            }
            if !self.maintenance_allow_from.is_empty() {
                route.maintenance_allow_from.clone_from(&exempt);
            }
            if !self.keep_proxy_header.is_empty() {
                route.keep_proxy_headers.clone_from(&kept);
            }
            route.passwords = passwords.clone().unwrap_or(route.passwords.take());
            route.error_page = error_page.clone().unwrap_or(route.error_page.take());
            route.maintenance = self.maintenance.unwrap_or(route.maintenance);
        })
    }
}

/// Joins the values of a repeated flag. Returns `None` for `off`.
fn join<T: Clone>(flag: &str, values: &[OrDefault<List<T>>]) -> Result<Option<Vec<T>>, Invalid> {
    let lists: Option<Vec<_>> = values.iter().cloned().map(OrDefault::value).collect();
    if lists.is_none() && values.len() > 1 {
        return Err(Invalid(format!("{flag} off cannot be combined with other values")));
    }
    Ok(lists.map(|lists| lists.concat()))
}

fn read_unless_off(file: &str) -> Result<Option<String>, Invalid> {
    (!parse::is_keyword(file, "off")).then(|| input::read(Path::new(file))).transpose()
}
