//! What deployments share with the commands that set a machine up: its [`layout`] and [`settings_file`]s, its [`address`] and
//! [`network`], its [`token`]s and their [`inventory`], and its [`systemd`].

pub mod address;
pub mod inventory;
pub mod layout;
pub mod network;
pub mod settings_file;
pub mod systemd;
pub mod token;
