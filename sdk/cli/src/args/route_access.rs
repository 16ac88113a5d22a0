//! The flags of `route set` that restrict a route and replace its error page.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use clap::Args;
use kenger_tls::password;
use kenger_types::address::Network;
use kenger_types::route::{HashScheme, HeaderName, PasswordHash, Route, UserName};
use kenger_types::{Invalid, parse};

use super::values::{List, OrDefault, Switch, or_off};
use crate::input;

/// Such a hash would silently become the password.
const UNSUPPORTED_HASHES: [&str; 10] =
    ["$1$", "$2$", "$2x$", "$5$", "$6$", "$y$", "$argon2", "{SHA}", "{SSHA}", "{PLAIN}"];
/// The length of a hash of `htpasswd -d`, which has no prefix.
const DES_DIGITS: usize = 13;

type Passwords = BTreeMap<UserName, PasswordHash>;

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
    /// Reads the files, and returns a function that applies the flags to a route.
    pub(crate) fn read(&self, warn: &dyn Fn(&str)) -> Result<impl Fn(&mut Route) + use<'_>, Invalid> {
        let passwords = self.password_file.as_deref().map(read_unless_off).transpose()?;
        let passwords = passwords
            .map(|text| text.as_deref().map(|text| hash_lines(text, warn)).transpose())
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

fn hash_lines(text: &str, warn: &dyn Fn(&str)) -> Result<Passwords, Invalid> {
    let mut passwords = Passwords::new();
    let lines = text.lines().flat_map(|line| line.split('\r')).map(parse::trim).zip(1..);
    for (line, number) in lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#')) {
        let invalid = |problem: String| Invalid(format!("--password-file, line {number}: {problem}"));
        let (user, hash) = hash_line(line, warn).map_err(|error| invalid(error.0))?;
        if passwords.insert(user.clone(), hash).is_some() {
            return Err(invalid(format!("the user {user:?} is listed twice")));
        }
    }
    Ok(passwords)
}

fn hash_line(line: &str, warn: &dyn Fn(&str)) -> Result<(UserName, PasswordHash), Invalid> {
    let (user, password) =
        line.split_once(':').ok_or_else(|| Invalid("expected USER:PASSWORD".to_owned()))?;
    let user = parse::trim(user).parse()?;
    let password = parse::trim(password);

    match HashScheme::of(password) {
        Some(HashScheme::Pbkdf2) => return Ok((user, password.parse()?)),
        // nginx allows a comment as the third field.
        Some(_) => return Ok((user, password.split(':').next().unwrap_or_default().parse()?)),
        None => {}
    }

    if UNSUPPORTED_HASHES.iter().any(|prefix| password.starts_with(prefix)) {
        return Err(Invalid(
            "of the hashes of htpasswd, only bcrypt and apr1 are supported; run `htpasswd -B`, or write the password itself".to_owned(),
        ));
    }
    if password.len() == DES_DIGITS
        && password.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"./".contains(&byte))
    {
        warn(&format!(
            "the text after {user:?} is taken as the password; if it is a hash of `htpasswd -d`, run `htpasswd -B` instead"
        ));
    }
    Ok((user, password::hash(password)?))
}
