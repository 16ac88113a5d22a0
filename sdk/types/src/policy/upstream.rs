//! How gateways connect to the nodes of a namespace, and how they choose one.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::name::text;
use crate::schema::{describe, string};
use crate::{Host, Invalid, parse};

/// About twenty certificates.
const CA_MAX_BYTES: usize = 32 << 10;
const GRPC_SERVICE_MAX_BYTES: usize = 127;

/// How gateways connect to nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct UpstreamPolicy {
    /// The protocol of requests and health checks, instead of `http`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<Protocol>,
    /// The name that the nodes' certificates must have, instead of each node's host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server_name: Option<Host>,
    /// The CAs of the nodes' certificates, instead of the system's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca: Option<CaBundle>,
}

/// How gateways choose among the nodes of a version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct BalancePolicy {
    /// The load balancing method, instead of `weighted`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<BalanceMethod>,
    /// Keeps each client on one node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affinity: Option<Affinity>,
}

/// Defines an enum of keywords. They are read in any letter case, and with `-` for `_`.
macro_rules! keywords {
    (#[doc = $doc:literal] $name:ident { $($(#[$meta:meta])* $variant:ident = $word:literal,)+ }) => {
        #[doc = $doc]
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[serde(try_from = "Value", into = "String")]
        pub enum $name {
            $($(#[$meta])* $variant,)+
        }

        describe!($name, $doc, { "type": "string", "enum": [$($word),+] });
        parse::json_scalar!($name);

        impl $name {
            /// Returns the keyword.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)+
                }
            }
        }

        impl FromStr for $name {
            type Err = Invalid;

            fn from_str(text: &str) -> Result<Self, Invalid> {
                parse::keyword(&text.replace('-', "_"), &[$(($word, Self::$variant)),+])
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }
    };
}

keywords! {
    /// The protocol that nodes speak.
    Protocol {
        /// HTTP/1.1.
        #[default]
        Http = "http",
        /// HTTP/1.1 over TLS.
        Https = "https",
        /// HTTP/2 with prior knowledge (RFC 9113, section 3.3).
        H2c = "h2c",
        /// HTTP/2 over TLS.
        H2 = "h2",
        /// Any protocol over TCP.
        Tcp = "tcp",
    }
}

impl Protocol {
    /// Returns whether gateways encrypt the connection.
    pub const fn is_tls(self) -> bool {
        matches!(self, Self::Https | Self::H2)
    }

    /// Returns whether the protocol is HTTP/2.
    pub const fn is_http2(self) -> bool {
        matches!(self, Self::H2c | Self::H2)
    }
}

keywords! {
    /// A load balancing method.
    BalanceMethod {
        /// In proportion to the weights.
        #[default]
        Weighted = "weighted",
        /// Prefers nodes with few requests in flight, relative to their weights.
        LeastRequests = "least_requests",
    }
}

keywords! {
    /// What identifies a client that stays on one node.
    Affinity {
        /// A cookie that the gateway sets.
        #[default]
        Cookie = "cookie",
        /// The client's IP address.
        Address = "address",
    }
}

text!(
    /// The service that a gRPC health check asks about. The empty name means the whole server.
    GrpcService,
    read_service,
    string(0, GRPC_SERVICE_MAX_BYTES, "^[!-~]*$")
);
text!(
    /// One or more certificates in PEM format (RFC 7468), and nothing else.
    CaBundle,
    read_bundle,
    string(1, CA_MAX_BYTES, "-----BEGIN CERTIFICATE-----")
);

fn read_service(text: &str) -> Result<&str, Invalid> {
    let name = parse::trim(text);
    if name.len() > GRPC_SERVICE_MAX_BYTES || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(Invalid(format!(
            "{text:?} is not a service name such as shop.v1.Cart, of at most {GRPC_SERVICE_MAX_BYTES} bytes"
        )));
    }
    Ok(name)
}

/// Keeps only the certificates: policies are public, and a PEM file may also contain a private key.
fn read_bundle(text: &str) -> Result<String, Invalid> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=\n".contains(&byte);

    let mut bundle = String::new();
    for (index, section) in parse::pem(text).split(BEGIN).enumerate().skip(1) {
        let (body, _) = section.split_once(END).unwrap_or_default();
        let body = Vec::from_iter(body.split_whitespace()).join("\n");
        if body.is_empty() || !body.bytes().all(is_base64) {
            return Err(Invalid(format!("certificate {index} is truncated or corrupt; copy it again")));
        }
        bundle.extend([BEGIN, "\n", &body, "\n", END, "\n"]);
    }

    match bundle.len() {
        0 => Err(Invalid(format!("found no certificate; expected PEM text with {BEGIN}"))),
        1..=CA_MAX_BYTES => Ok(bundle),
        bytes => Err(Invalid(format!(
            "the certificates have {bytes} bytes, more than {CA_MAX_BYTES}; keep only the CAs of the nodes"
        ))),
    }
}
