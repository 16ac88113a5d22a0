//! `kenger files`: a static file server that runs as an ordinary node.
//!
//! This file has the command line and the listener. [`site`] chooses the file for a request, a [`mount`] serves it, and its
//! [`root`] decides what may be opened as a [`file`](mod@file).

mod file;
mod mount;
mod root;
mod site;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::serve::ListenerExt;
use clap::Args;
use kenger_deploy::process::exit;
use kenger_types::route::RoutePath;
use kenger_types::{Invalid, Port, parse};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use self::mount::Mount;
use self::site::Site;
use crate::process;
use crate::settings::LogConfig;

pub(crate) const EXAMPLES: &str = "\
Examples:
  kenger deploy docs --version v1 -- kenger files site
  kenger deploy app --version v1 -- kenger files dist --fallback index.html --immutable /assets
  kenger files --port 8000 /static=static --uploads /media=/var/lib/kenger-app-shop/media
";

/// For downloads that are still in flight after the stop signal. `kenger run` drains the node before it.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(crate) struct FilesCommand {
    /// Serve this directory at /PATH, or else at /. Directories with the same path are searched in order [default: .]
    #[arg(value_name = "[/PATH=]DIRECTORY", value_parser = Mount::parse)]
    directories: Vec<Mount>,
    /// Serve a directory of users' files: it may not exist yet, and browsers run no scripts in its pages; repeatable
    #[arg(long, value_name = "[/PATH=]DIRECTORY", value_parser = Mount::parse_uploads)]
    uploads: Vec<Mount>,
    /// Serve this file of the directory for unknown pages, as a single-page application needs
    #[arg(long, value_name = "FILE")]
    fallback: Option<String>,
    /// Let browsers cache the files below this path for a year, because their names have a hash. Those of earlier deployed
    /// versions are served too; repeatable
    #[arg(long, value_name = "/PATH")]
    immutable: Vec<RoutePath>,
    /// Port to listen on
    #[arg(long, env = "PORT", required_unless_present = "listen")]
    port: Option<Port>,
    /// Address to listen on [default: all]
    #[arg(long, value_name = "ADDRESS")]
    bind: Option<IpAddr>,
    /// Address and port to listen on, instead of --bind and --port
    #[arg(long, value_name = "[IP:]PORT", value_parser = listen_address, conflicts_with = "bind")]
    listen: Option<(Option<IpAddr>, Port)>,
}

fn listen_address(text: &str) -> Result<(Option<IpAddr>, Port), Invalid> {
    let (host, port) = text.rsplit_once(':').unwrap_or(("", text));
    let host = if host.is_empty() { None } else { Some(parse::socket_address(text)?.ip()) };
    Ok((host, port.parse()?))
}

pub(crate) fn run(command: FilesCommand) -> ExitCode {
    let FilesCommand { directories, uploads, fallback, immutable, port, bind, listen } = command;
    let (bind, port) = match (listen, port) {
        (None, Some(port)) => (bind, port),
        (Some((host, port)), other) if other.is_none_or(|other| other == port) => (host, port),
        _ => {
            eprintln!(
                "kenger: --listen names another port than --port or the variable PORT; remove one of them"
            );
            return exit::USAGE.into();
        }
    };
    let site = match Site::new([directories, uploads].concat(), fallback.as_deref(), immutable) {
        Ok(site) => Arc::new(site),
        Err(error) => {
            eprintln!("kenger: {error}");
            return exit::USAGE.into();
        }
    };

    // The first address that can be bound counts. An IPv6 socket also accepts IPv4.
    let hosts =
        bind.map_or(vec![Ipv6Addr::UNSPECIFIED.into(), Ipv4Addr::UNSPECIFIED.into()], |host| vec![host]);
    let addresses: Vec<_> = hosts.into_iter().map(|host| SocketAddr::new(host, port.get())).collect();

    let code = process::run(&LogConfig::default(), &[], async |control| {
        match serve(site, &addresses, control.stop).await {
            Ok(()) => exit::OK,
            Err(error) => {
                tracing::error!("cannot listen on port {port}: {error}");
                exit::UNAVAILABLE
            }
        }
    });
    code.into()
}

async fn serve(site: Arc<Site>, addresses: &[SocketAddr], stop: CancellationToken) -> io::Result<()> {
    let listener = TcpListener::bind(addresses).await?;
    tracing::info!("serving files on {}", listener.local_addr()?);

    // Head and body are separate writes, which Nagle's algorithm would delay.
    let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
    let router = Router::new()
        .fallback(move |request: Request| async move { site.respond(request.into_parts().0).await });
    let timeout = async {
        stop.cancelled().await;
        tokio::time::sleep(SHUTDOWN_TIMEOUT).await;
    };
    tokio::select! {
        ended = axum::serve(listener, router).with_graceful_shutdown(stop.clone().cancelled_owned()) => ended,
        () = timeout => Ok(()),
    }
}
