//! Routes: what gateways do with a request, by its host and path.
//!
//! A route is a [resource](crate::resource) whose name is a [`RouteKey`] and whose spec is a [`Route`]. Gateways and
//! `kengerctl route explain` match requests with the same [`RouteResolver`], which adds restrictions to a [`RouteTable`].
//!
//! ```
//! use kenger_types::route::RouteTable;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let table = RouteTable::from_iter([("shop.example".parse()?, "web"), ("shop.example/api".parse()?, "api")]);
//!
//! let found = table.find(b"Shop.Example:443", b"/api/cart?id=7")?;
//! assert_eq!(*found.value, "api");
//! assert_eq!(found.forwarded_target(true).concat(), b"/cart?id=7");
//! # Ok(())
//! # }
//! ```
//!
//! Modules import each other in one direction: `host`, `path` ← `key`, `redirect` ← `table` ← `guards`, and `headers`,
//! `values`, `password`, `redirect`, `secrets` ← `spec` ← `maintenance`. `resolver`, `openings` and `literals` use both, and
//! `bypasses` and `url` ← `loops` use `resolver`.

mod bypasses;
mod guards;
mod headers;
mod host;
mod key;
pub mod literals;
mod loops;
mod maintenance;
mod openings;
mod password;
mod path;
mod redirect;
mod resolver;
mod secrets;
mod spec;
mod table;
mod url;
mod values;

pub use bypasses::{Bypass, new_bypasses};
pub use headers::{HeaderEdits, HeaderName, HeaderValue};
pub use host::HostPattern;
pub use key::{GroupName, RouteKey};
pub use loops::{redirect_loops, redirect_of};
pub use maintenance::namespaces_in_maintenance;
pub use openings::{Restrictions, opened_paths};
pub use password::{HashScheme, PasswordHash, UserName};
pub use path::RoutePath;
pub use redirect::RedirectUrl;
pub use resolver::{Resolution, RouteResolver};
pub use secrets::{closed_without_secrets, without_secrets};
pub use spec::{Action, Route};
pub use table::{Match, MatchError, RouteTable};
pub use url::RequestUrl;
pub use values::{Rate, Timeout};
