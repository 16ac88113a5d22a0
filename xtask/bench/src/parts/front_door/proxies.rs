//! Configures the gateway, nginx and Caddy to do the same work.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use xtask::workspace::find_program;

use crate::lab::{Lab, Process, free_addresses};
use crate::members::Members;
use crate::saturation::{Proxy, pinned};
use crate::{Plan, nginx};

/// Longer than any case.
const IDLE_TIMEOUT: &str = "600s";

/// What all proxies of a case serve.
pub(super) struct Site<'a> {
    pub(super) name: String,
    pub(super) hosts: Vec<String>,
    pub(super) nodes: &'a [SocketAddr],
    /// The files of certificate and key; `None` for plain HTTP.
    pub(super) certificate: Option<[&'a Path; 2]>,
    pub(super) is_grpc: bool,
    pub(super) has_access_log: bool,
    /// Client and node connections together.
    pub(super) connections: usize,
}

#[derive(Clone, Copy)]
enum Product {
    Kenger,
    Nginx,
    Caddy,
}

/// An installed proxy.
pub(super) struct Contender {
    name: &'static str,
    product: Product,
    program: PathBuf,
}

/// A proxy that serves a [`Site`].
pub(super) struct Running {
    pub(super) name: &'static str,
    pub(super) process: Process,
    pub(super) address: SocketAddr,
    pub(super) access_log: Option<PathBuf>,
}

impl Running {
    pub(super) fn proxy(&self) -> Proxy {
        Proxy { name: self.name, pid: self.process.pid(), address: self.address }
    }
}

/// Returns the installed proxies, the gateway first, and the names of those that are missing from conda-forge.
pub(super) fn find(lab: &Lab, plan: &Plan) -> (Vec<Contender>, Vec<&'static str>) {
    let contender = |name, product| move |program| Contender { name, product, program };
    let mut found = vec![contender("gateway", Product::Kenger)(lab.kenger.clone())];
    found.extend(plan.other.clone().map(contender("other", Product::Kenger)));
    let mut missing = Vec::new();
    let Some(prefix) = &plan.rivals_prefix else { return (found, missing) };

    // The nginx of conda-forge is built with debug logging, which costs a little even while it is off.
    found.extend(find_program("nginx").map(contender("system-nginx", Product::Nginx)));
    for (name, product, file) in
        [("nginx", Product::Nginx, "sbin/nginx"), ("caddy", Product::Caddy, "bin/caddy")]
    {
        match prefix.join(file) {
            program if program.is_file() => found.push(Contender { name, product, program }),
            _ => missing.push(name),
        }
    }
    (found, missing)
}

impl Contender {
    /// Returns name and version of another product.
    pub(super) fn version(&self) -> Option<String> {
        let argument = match self.product {
            Product::Kenger => return None,
            Product::Nginx => "-v",
            Product::Caddy => "version",
        };
        let output = Command::new(&self.program).arg(argument).output().ok()?;
        let text = String::from_utf8([output.stdout, output.stderr].concat()).ok()?;
        let mut words = text.split(['/', 'v', ' ', '\n']);
        let version = words.find(|word| word.starts_with(|first: char| first.is_ascii_digit()))?;
        Some(format!("{} {version}", self.name))
    }

    pub(super) fn start(&self, members: &Members<'_>, site: &Site<'_>) -> Result<Running, String> {
        let lab = members.lab();
        let label = format!("{}-{}", site.name, self.name);
        let [address] = free_addresses()?;
        let access_log = site.has_access_log.then(|| lab.path(&format!("{label}.access")));
        let log = access_log.as_deref();

        let mut command = pinned(&self.program);
        let process = match self.product {
            Product::Kenger => {
                gateway_arguments(&mut command, site, address, log);
                members.start_gateway(&label, command, address)?
            }
            Product::Nginx => {
                nginx::start(lab, &label, command, &nginx_http(site, address, log), site.connections)?
            }
            Product::Caddy => {
                let config =
                    lab.write(&format!("{label}.json"), &caddy_config(site, address, log).to_string())?;
                command.args(["run", "--config"]).arg(config).env("GOMAXPROCS", "1");
                command.env("XDG_DATA_HOME", lab.path(&label)).env("XDG_CONFIG_HOME", lab.path(&label));
                lab.start(&label, &mut command)?
            }
        };
        Ok(Running { name: self.name, process, address, access_log })
    }
}

fn gateway_arguments(command: &mut Command, site: &Site<'_>, address: SocketAddr, log: Option<&Path>) {
    let listener = if site.certificate.is_some() { "--https" } else { "--http" };
    command.args(["gateway", listener, &address.to_string(), "--health-checks=off"]);
    command.args(["--client-header-timeout", IDLE_TIMEOUT]);
    // No body is large enough for the disk, and the idle connections need the open files.
    command.args(["--buffer-disk-max", "0"]);
    if let Some(log) = log {
        command.args(["--access-log-format", "combined", "--access-log-query", "--access-log"]).arg(log);
    }
}

/// Returns the `http` section. All servers inherit their settings from it, so that nginx keeps one copy.
fn nginx_http(site: &Site<'_>, address: SocketAddr, log: Option<&Path>) -> String {
    let (module, scheme) = if site.is_grpc { ("grpc", "grpc") } else { ("proxy", "http") };
    let nodes: Vec<String> = site.nodes.iter().map(SocketAddr::to_string).collect();
    let mut http = nginx::upstream(&nodes) + &nginx::forwarding(module);
    http += &format!(
        "{module}_set_header X-Request-Id $request_id;\nadd_header X-Request-Id $request_id;\n\
         keepalive_timeout {IDLE_TIMEOUT};\nserver_names_hash_max_size 8192;\nserver_names_hash_bucket_size 128;\n"
    );

    // Old releases lack the directive `http2`, and new ones still accept the parameter.
    let mut parameters = "backlog=4096".to_owned();
    if let Some([certificate, key]) = site.certificate.map(|files| files.map(Path::display)) {
        parameters += " ssl http2";
        http += &format!(
            "ssl_protocols TLSv1.2 TLSv1.3;\nssl_certificate {certificate};\nssl_certificate_key {key};\n"
        );
    }

    let log =
        log.map(|log| format!("access_log {} combined buffer=64k;\n", log.display())).unwrap_or_default();
    for (index, host) in site.hosts.iter().enumerate() {
        let parameters = if index == 0 { parameters.as_str() } else { "" };
        http += &format!(
            "server {{\nlisten {address} {parameters};\nserver_name {host};\n{log}\
             location / {{ {module}_pass {scheme}://nodes; }}\n}}\n"
        );
    }
    http
}

/// One route has all hosts: Caddy tries routes one by one, and each would have its own connection pool.
fn caddy_config(site: &Site<'_>, address: SocketAddr, log: Option<&Path>) -> Value {
    let upstreams: Vec<Value> = site.nodes.iter().map(|node| json!({"dial": node.to_string()})).collect();
    let proxy = json!({
        "handler": "reverse_proxy",
        "upstreams": upstreams,
        "load_balancing": {"selection_policy": {"policy": "round_robin"}},
        "headers": {
            // Caddy sets the other three by default.
            "request": {"set": {
                "X-Real-IP": ["{http.request.remote.host}"],
                "X-Forwarded-Port": [address.port().to_string()],
                "X-Request-Id": ["{http.request.uuid}"],
            }},
            "response": {"set": {"X-Request-Id": ["{http.request.uuid}"]}},
        },
        "transport": {
            "protocol": "http",
            "versions": [if site.is_grpc { "h2c" } else { "1.1" }],
            "compression": false,
            "keep_alive": {"max_idle_conns_per_host": 1_024},
        },
    });
    let mut server = json!({
        "listen": [address.to_string()],
        "protocols": ["h1", "h2"],
        "idle_timeout": IDLE_TIMEOUT,
        // Otherwise Caddy orders certificates from a public CA.
        "automatic_https": {"disable": true},
        "routes": [{"match": [{"host": site.hosts}], "handle": [proxy]}],
    });
    let mut config = json!({"admin": {"disabled": true, "config": {"persist": false}}});

    if let Some([certificate, key]) = site.certificate {
        server["tls_connection_policies"] = json!([{}]);
        config["apps"]["tls"] = json!({
            "certificates": {"load_files": [{"certificate": certificate, "key": key}]},
            "disable_ocsp_stapling": true,
        });
    }
    if let Some(log) = log {
        server["logs"] = json!({});
        config["logging"]["logs"] = json!({
            "default": {"exclude": ["http.log.access"]},
            "access": {"include": ["http.log.access"], "writer": {"output": "file", "filename": log, "roll": false}},
        });
    }
    config["apps"]["http"]["servers"]["front"] = server;
    config
}
