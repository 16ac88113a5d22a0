//! The arguments of `cert` and `acme`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use kenger_types::parse;
use kenger_types::resource::ResourceName;
use kenger_types::route::GroupName;

use super::values::{List, Switch};

#[derive(Debug, Subcommand)]
pub(crate) enum CertCommand {
    /// Upload a certificate and its key, or replace an earlier upload
    Add(CertAddArgs),
    /// List certificates with their expiry and last error
    #[command(visible_alias = "ls", after_help = "Example: kengerctl cert list")]
    List,
    /// Order a host's certificate from the ACME CA now
    #[command(after_help = "Example: kengerctl cert renew shop.example.com --wait")]
    Renew {
        /// Host of a route
        host: ResourceName,
        /// Wait until every HTTPS gateway has the new certificate, for at most three minutes
        #[arg(long)]
        wait: bool,
    },
    /// Delete a certificate and its key
    #[command(visible_alias = "rm", after_help = "Example: kengerctl cert delete shop.example.com --yes")]
    Delete {
        /// Name in `cert list`
        name: ResourceName,
        /// Do not ask, even if gateways serve it
        #[arg(long, short)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kengerctl cert add fullchain.pem privkey.pem --wait
  kengerctl cert add combined.pem --name fallback --default")]
pub(crate) struct CertAddArgs {
    /// PEM files with the certificate, its intermediates and its key, in any order; - reads standard input
    #[arg(required = true, value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
    /// Replace the upload with this name, or create it [default: the upload with the same hosts, or else the first host]
    #[arg(long)]
    pub(crate) name: Option<ResourceName>,
    /// Serve it to clients that ask for an unknown name or for none; a replacement keeps this setting
    #[arg(long, switch = parse::boolean)]
    pub(crate) default: Option<bool>,
    /// Wait until every HTTPS gateway has the key, up to --timeout; exits with code 75 if one does not
    #[arg(long)]
    pub(crate) wait: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AcmeCommand {
    /// Order and renew a certificate for every routed host; replaces all earlier ACME settings
    Enable(AcmeEnableArgs),
    /// Stop orders and renewals; gateways keep serving the certificates
    #[command(after_help = "Example: kengerctl acme disable")]
    Disable,
    /// Show the CA, the account and the settings
    #[command(after_help = "Example: kengerctl acme status")]
    Status,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kengerctl acme enable --agree-terms
  kengerctl acme enable --agree-terms --directory https://ca.lan/acme --directory-ca ca.pem")]
pub(crate) struct AcmeEnableArgs {
    /// Agree to the CA's terms of service (Let's Encrypt: letsencrypt.org/repository)
    #[arg(long, required = true)]
    pub(crate) agree_terms: bool,
    /// URL of the CA's directory, or letsencrypt or letsencrypt-staging [default: letsencrypt]
    #[arg(long, value_name = "URL")]
    pub(crate) directory: Option<String>,
    /// PEM file with the roots that verify the directory's server [default: the members' system roots]
    #[arg(long, value_name = "FILE")]
    pub(crate) directory_ca: Option<PathBuf>,
    /// Contact address of the account
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) email: Option<String>,
    /// Certificate profile of the CA, such as shortlived
    #[arg(long, value_name = "NAME")]
    pub(crate) profile: Option<String>,
    /// External account binding, if the CA requires one; - reads it from standard input
    #[arg(long, value_name = "KEY_ID:HMAC_KEY", allow_hyphen_values = true)]
    pub(crate) eab: Option<String>,
    /// Order only for the routes of these gateway groups [default: all]
    #[arg(long, value_name = "NAME,…", value_parser = parse::list::<GroupName>)]
    pub(crate) group: Vec<List<GroupName>>,
    /// Where the leader probes a gateway before each order, if NAT hides the public address [default: port 80 of the host]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) probe_address: Option<String>,
}
