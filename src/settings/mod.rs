//! Settings of `kenger serve`, `kenger gateway` and `kenger run`: flags, environment variables and a TOML file, in this
//! order of precedence.
//!
//! `member`, `gateway` and `run` ask a `Reader` for each setting once, with its name, its meaning, the allowed
//! values and the default. The flags, the help text and the output of `--check` are made from this. Wrong
//! values are reported together, each with its place, before the program binds a port.
//!
//! To add a setting, ask for it in one of these modules. The test in `reference` then fails and prints the
//! row that is missing in `docs/settings.md`.

mod arguments;
mod credentials;
mod dns;
mod gateway;
mod log;
mod member;
mod program;
mod reader;
mod run;

pub(crate) use arguments::Arguments;
pub(crate) use gateway::{Gateway, GatewayConfig};
pub(crate) use log::{LogConfig, LogFormat};
pub(crate) use member::{Discovery, Member, PEER_SECRET_BYTES, ServeConfig};
pub(crate) use program::Loaded;
pub(crate) use reader::setting::Setting;
pub(crate) use run::Run;

#[cfg(test)]
mod tests {
    mod reference;
}
