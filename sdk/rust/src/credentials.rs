//! The token that a client sends, and the certificate authorities (CAs) that it trusts.

use std::fmt;
use std::path::{Path, PathBuf};

use http::HeaderValue;
use kenger_types::trust::{self, PINS_MAX, Pin};
use kenger_types::{Invalid, parse};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, TrustAnchor};

/// How a client and the members authenticate each other.
///
/// With a pinned token, a pin or a CA file, every connection uses TLS. Pins and a CA file replace the pin in the
/// token. Files are reread while the client runs; if one becomes invalid, its last valid content stays in effect.
#[derive(Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Credentials {
    /// The token, pinned (`kenger1.PIN.SECRET`) or not.
    pub token: Option<String>,
    /// A file with the token. Ignored if `token` is set.
    pub token_file: Option<PathBuf>,
    /// Pins of the cluster's CAs.
    pub pins: Vec<Pin>,
    /// A file with pins. Ignored unless `pins` is empty.
    pub pin_file: Option<PathBuf>,
    /// A PEM file with CAs. A certificate from one of them must name the host of the endpoint.
    pub ca_file: Option<PathBuf>,
}

/// [`Credentials`] with the content of their files.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Loaded {
    pub(crate) authorization: Option<HeaderValue>,
    token_pin: Option<Pin>,
    pins: Vec<Pin>,
    pub(crate) roots: Vec<TrustAnchor<'static>>,
}

impl Credentials {
    /// Returns true if there is a token or a token file.
    pub fn has_token(&self) -> bool {
        self.token.is_some() || self.token_file.is_some()
    }

    /// Validates the values, and the files that can be read twice (pipes cannot).
    ///
    /// # Errors
    /// A value or a file is invalid. The message never contains the token.
    pub fn check(&self) -> Result<(), Invalid> {
        self.without_pipes().load().map(drop)
    }

    pub(crate) fn load(&self) -> Result<Loaded, Invalid> {
        if self.pins.len() > PINS_MAX {
            return Err(Invalid(format!("at most {PINS_MAX} pins are allowed, not {}", self.pins.len())));
        }
        let mut loaded = Loaded { pins: self.pins.clone(), ..Loaded::default() };
        if let Some(token) = &self.token {
            loaded.set_token(token)?;
        }
        self.read_files(&mut loaded)?;
        Ok(loaded)
    }

    /// Updates `loaded` from every valid file, and returns the first error of the others.
    pub(crate) fn read_files(&self, loaded: &mut Loaded) -> Result<(), Invalid> {
        let token_file = self.token_file.as_deref().filter(|_| self.token.is_none());
        let pin_file = self.pin_file.as_deref().filter(|_| self.pins.is_empty());

        let token = read("token", token_file, |text| loaded.set_token(text));
        let pins = read("pin", pin_file, |text| trust::pins(text).map(|pins| loaded.pins = pins));
        let roots = read("CA", self.ca_file.as_deref(), |text| roots(text).map(|roots| loaded.roots = roots));
        token.and(pins).and(roots)
    }

    pub(crate) fn has_files(&self) -> bool {
        self.token_file.is_some() || self.pin_file.is_some() || self.ca_file.is_some()
    }

    /// Leaves out files such as `/dev/stdin`, where a second read would block or find nothing.
    pub(crate) fn without_pipes(&self) -> Self {
        let mut credentials = self.clone();
        for file in [&mut credentials.token_file, &mut credentials.pin_file, &mut credentials.ca_file] {
            file.take_if(|path| path.metadata().is_ok_and(|found| !found.is_file() && !found.is_dir()));
        }
        credentials
    }
}

impl Loaded {
    /// Returns the pins in effect. If the token's pin counted beside others, a retired CA would stay trusted.
    pub(crate) fn pins(&self) -> &[Pin] {
        if self.pins.is_empty() && self.roots.is_empty() { self.token_pin.as_slice() } else { &self.pins }
    }

    fn set_token(&mut self, text: &str) -> Result<(), Invalid> {
        let (pin, secret) = trust::split_token(parse::token(text)?)?;
        let mut value = HeaderValue::from_str(&format!("Bearer {secret}"))
            .map_err(|_| Invalid("the token is not valid in a header".to_owned()))?;
        value.set_sensitive(true);

        self.authorization = Some(value);
        // An unpinned token that replaces a pinned one must not switch TLS off.
        self.token_pin = pin.or(self.token_pin);
        Ok(())
    }
}

fn read(
    kind: &str,
    path: Option<&Path>,
    apply: impl FnOnce(&str) -> Result<(), Invalid>,
) -> Result<(), Invalid> {
    let Some(path) = path else { return Ok(()) };
    let text = parse::read_text(path).map_err(|error| Invalid(format!("{kind} file {error}")))?;
    apply(&text).map_err(|error| Invalid(format!("{kind} file {}: {error}", path.display())))
}

fn roots(text: &str) -> Result<Vec<TrustAnchor<'static>>, Invalid> {
    let pem = parse::pem(text);
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let certificates =
        certificates.map_err(|_| Invalid("a PEM section is truncated or corrupt".to_owned()))?;

    // Bundles of operating systems contain old certificates that webpki cannot parse.
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(certificates);
    if store.is_empty() {
        return Err(Invalid("found no valid certificate (-----BEGIN CERTIFICATE-----)".to_owned()));
    }
    Ok(store.roots)
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("token_set", &self.token.is_some())
            .field("token_file", &self.token_file)
            .field("pins", &self.pins)
            .field("pin_file", &self.pin_file)
            .field("ca_file", &self.ca_file)
            .finish()
    }
}
