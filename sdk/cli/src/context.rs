//! Contexts: named sets of endpoints and credentials, so that no variable needs exporting.
//!
//! The user's file takes precedence over the machine's, which `kenger init` and `kenger join` write.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use kenger_sdk::{Client, ClientBuilder, Credentials};
use kenger_types::trust::{Pin, split_token};
use kenger_types::{Invalid, parse};
use serde::{Deserialize, Serialize};

/// The name of the file in each directory.
pub const FILE_NAME: &str = "contexts.toml";
/// The directory of the machine's file.
pub const SYSTEM_DIRECTORY: &str = "/etc/kenger";

/// How to reach one cluster. Has no `Debug`, because it may contain a token.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Context {
    /// API addresses of members.
    pub endpoints: Vec<String>,
    /// Takes precedence over `token_file`.
    pub token: Option<String>,
    /// A file that contains the token.
    pub token_file: Option<PathBuf>,
    /// The trusted CAs, instead of the pin in the token.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pins: Vec<Pin>,
    /// A file that contains the pins.
    pub pin_file: Option<PathBuf>,
    /// A PEM file with the trusted CAs.
    pub ca_file: Option<PathBuf>,
}

impl Context {
    /// Returns a builder with the endpoints and credentials.
    pub fn client(&self) -> ClientBuilder {
        Client::builder().endpoints(self.endpoints.clone()).credentials(self.credentials())
    }

    fn credentials(&self) -> Credentials {
        let mut credentials = Credentials::default();
        credentials.token.clone_from(&self.token);
        credentials.token_file = self.token_file.clone().filter(|_| self.token.is_none());
        credentials.pins.clone_from(&self.pins);
        credentials.pin_file.clone_from(&self.pin_file);
        credentials.ca_file.clone_from(&self.ca_file);
        credentials
    }

    /// Replaces the token if `given` has one, and the trusted CAs if it has any.
    pub(crate) fn override_with(&mut self, given: Credentials) {
        if given.has_token() {
            // A token without a pin must not turn TLS off.
            if !self.has_trust() && token_pin(&given).is_none() {
                self.pins.extend(token_pin(&self.credentials()));
            }
            self.token = given.token;
            self.token_file = given.token_file;
        }
        if !given.pins.is_empty() || given.pin_file.is_some() || given.ca_file.is_some() {
            self.pins = given.pins;
            self.pin_file = given.pin_file;
            self.ca_file = given.ca_file;
        }
    }

    /// Checks that the token file can be read, and names the usual remedy.
    pub(crate) fn into_parts(self) -> Result<(Vec<String>, Credentials), Invalid> {
        let credentials = self.credentials();
        let is_denied = |path: &&PathBuf| {
            fs::File::open(path).is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
        };
        match credentials.token_file.as_ref().filter(is_denied) {
            Some(path) => Err(Invalid(format!(
                "this user may not read {}; use sudo, or save another token with `kengerctl context set`",
                path.display()
            ))),
            None => Ok((self.endpoints, credentials)),
        }
    }

    /// Resolves relative paths against a directory.
    pub(crate) fn anchor(&mut self, directory: &Path) {
        for path in [&mut self.token_file, &mut self.pin_file, &mut self.ca_file].into_iter().flatten() {
            *path = directory.join(&*path);
        }
    }

    fn has_trust(&self) -> bool {
        !self.pins.is_empty() || self.pin_file.is_some() || self.ca_file.is_some()
    }
}

fn token_pin(credentials: &Credentials) -> Option<Pin> {
    let from_file = || parse::token_file(credentials.token_file.as_ref()?).ok();
    split_token(&credentials.token.clone().or_else(from_file)?).ok()?.0
}

/// The content of a file of contexts.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Contexts {
    /// The context of commands that name neither a context nor endpoints.
    pub current: Option<String>,
    /// By name.
    #[serde(rename = "context")]
    pub all: BTreeMap<String, Context>,
}

impl Contexts {
    /// Returns the path of the user's file, as in the XDG Base Directory Specification.
    ///
    /// # Errors
    /// The environment names no home directory.
    pub fn user_file() -> Result<PathBuf, Invalid> {
        let directory = |variable| env::var_os(variable).map(PathBuf::from).filter(|path| path.is_absolute());
        let config = directory("XDG_CONFIG_HOME").or_else(|| Some(directory("HOME")?.join(".config")));
        let config = config.ok_or_else(|| Invalid("contexts need HOME or XDG_CONFIG_HOME".to_owned()))?;
        Ok(config.join("kenger").join(FILE_NAME))
    }

    /// Returns the contexts of the machine and of the user.
    pub(crate) fn load() -> Result<Self, Invalid> {
        let mut merged = Self::default();
        for path in [Path::new(SYSTEM_DIRECTORY).join(FILE_NAME)].into_iter().chain(Self::user_file()) {
            let Self { current, all } = Self::read(&path)?;
            merged.current = current.or(merged.current);
            merged.all.extend(all);
        }
        Ok(merged)
    }

    /// Reads a file. One that is missing, or in a directory of another user, has no contexts.
    ///
    /// # Errors
    /// The file is unreadable or invalid. The message starts with the path, and never quotes a token.
    pub fn read(path: &Path) -> Result<Self, Invalid> {
        if !path.exists() {
            return Ok(Self::default());
        }

        let text = parse::read_text(path)?;
        let mut contexts: Self = toml::from_str(&text).map_err(|error| {
            let offset = error.span().unwrap_or_default().start;
            Invalid(format!("{}: {}", path.display(), parse::syntax_error(&text, offset, error.message())))
        })?;
        contexts.all.values_mut().for_each(|context| context.anchor(path.parent().unwrap_or(path)));
        Ok(contexts)
    }

    /// Replaces a file atomically. Only its owner can read the new one.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, path: &Path) -> Result<(), Invalid> {
        let write = || {
            fs::create_dir_all(path.parent().unwrap_or(path))?;
            kenger_atomic_file::replace(path, self.to_toml()?.as_bytes())
        };
        write().map_err(|error| Invalid(format!("{}: {error}", path.display())))
    }

    /// Returns the content of a file.
    ///
    /// # Errors
    /// A path is not UTF-8.
    pub fn to_toml(&self) -> io::Result<String> {
        toml::to_string(self).map_err(io::Error::other)
    }

    pub(crate) fn find(&self, name: &str) -> Result<&Context, Invalid> {
        self.all.get(name).ok_or_else(|| {
            Invalid(format!("there is no context {name:?}; `kengerctl context list` shows all"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_token_without_a_pin_keeps_the_connection_encrypted() {
        let pin = Pin::of(b"ca");
        let mut context = Context { token: Some(pin.token("secret")), ..Context::default() };
        let mut given = Credentials::default();
        given.token = Some("plain".to_owned());

        context.override_with(given);
        assert_eq!((context.token.as_deref(), &context.pins[..]), (Some("plain"), &[pin][..]));
    }
}
