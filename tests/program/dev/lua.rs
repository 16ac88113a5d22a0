//! Runs the Lua module of the original Kenger (`docs/from-nginx.md`), unmodified, in a real nginx against
//! this registry.
//!
//! The module has no licence, so it is not in this repository. The test reads it from the specification of
//! the original Kenger, `kenger-registry-v2.md`, and is skipped without this file. `KENGER_TEST_SPEC_DIR` names
//! its folder.
//!
//! The module needs the library `resty.http`, which Debian does not package. If the system has none,
//! `resty/http.lua` replaces it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use kenger_harness::{Network, Service, Settings, run, within_namespaces};
use serde_json::json;
use tempfile::TempDir;

use super::client::{responses, set_split};
use super::system::System;
use crate::support::{PATIENCE, eventually, free_address, skip, wait_until};

const SPECIFICATION: &str = "KENGER_TEST_SPEC_DIR";
const DOCUMENT: &str = "kenger-registry-v2.md";
const MODULE_BEGINS: &str = "```lua\n-- upstream_manager_v2.lua";
const NGINX_MODULES: [&str; 2] = ["ndk_http_module.so", "ngx_http_lua_module.so"];

#[tokio::test]
async fn the_lua_module_of_the_original_system_routes_by_weight_and_by_version() {
    let Some((module, nginx)) = module_and_nginx() else { return };
    let system = System::start(&[]);
    let member = system.api_of("member 2");
    let proxy = Nginx::start(&nginx, &module, &member);

    let answers = responses(&proxy.url, 400).await;
    assert_eq!(answers.values().sum::<u32>(), 400, "{answers:?}");
    // 360 and 40 are expected. The probability to be outside of these ranges is below one in a million.
    assert!((330..=385).contains(&answers["v1"]), "{answers:?}\n{}", proxy.log());
    assert!((15..=70).contains(&answers["v2"]), "{answers:?}\n{}", proxy.log());

    // Gives v1 a share of 1%. The request goes to another member; the module polls member 2.
    set_split(&system.api_of("member 3"), "demo", &json!({"v1": 1, "v2": 99})).await;
    let settled = async { while responses(&proxy.url, 50).await.get("v2") < Some(&40) {} };
    assert!(tokio::time::timeout(PATIENCE, settled).await.is_ok(), "{}", proxy.log());
    let answers = responses(&proxy.url, 4_000).await;
    // 40 are expected, with a standard deviation of 6.3.
    assert!((10..=75).contains(&answers["v1"]), "{answers:?}\n{}", proxy.log());
}

/// The member has its own network namespace, because loopback is exempt from `tls require`.
#[test]
fn the_lua_module_syncs_in_plaintext_until_tls_is_required() {
    let Some((module, nginx)) = module_and_nginx() else { return };
    within_namespaces("lua", 1, async move |namespaces| {
        let settings = Settings { members: 1, token: "defaultToken".to_owned(), ..Settings::default() };
        let cluster = namespaces.start(settings).await;
        let ctl = |line: &str| run(&mut cluster.ctl_command(line)).unwrap();
        let services = [Service::start().await.unwrap(), Service::start().await.unwrap()];
        for service in &services {
            ctl(&format!("node register demo 127.0.0.1:{}", service.port()));
        }
        let proxy = Nginx::start(&nginx, &module, &cluster.api(1).url);

        ctl("tls require --force");
        let is_rejected = async || proxy.log().contains("registry returned status: 403");
        eventually("the module logs the rejection", is_rejected).await;
    });
}

/// Returns the module and an nginx that can run it, or reports the test as skipped.
fn module_and_nginx() -> Option<(String, (PathBuf, PathBuf))> {
    match (original_module(), nginx_with_lua()) {
        (Some(module), Some(nginx)) => return Some((module, nginx)),
        (None, _) => skip(
            "original lua module",
            "kenger-registry-v2.md was not found; KENGER_TEST_SPEC_DIR names its directory",
        ),
        (_, None) => skip("lua", "nginx, libnginx-mod-http-lua or lua-cjson is not installed"),
    }
    None
}

/// Returns the text of the module.
fn original_module() -> Option<String> {
    let directory = PathBuf::from(std::env::var_os(SPECIFICATION)?);
    let document = fs::read_to_string(directory.join(DOCUMENT)).ok()?;
    let begin = document.find(MODULE_BEGINS)? + "```lua\n".len();
    let length = document[begin..].find("\n```")?;
    Some(format!("{}\n", &document[begin..begin + length]))
}

/// Returns the path of nginx and the directory of its modules, if everything that the Lua module needs is installed.
fn nginx_with_lua() -> Option<(PathBuf, PathBuf)> {
    let program =
        ["/usr/sbin/nginx", "/usr/bin/nginx"].map(PathBuf::from).into_iter().find(|path| path.is_file())?;
    let modules = PathBuf::from("/usr/lib/nginx/modules");
    let has_modules = NGINX_MODULES.iter().all(|module| modules.join(module).is_file());
    let has_json = Command::new("dpkg")
        .args(["--status", "lua-cjson"])
        .output()
        .is_ok_and(|found| found.status.success());
    (has_modules && has_json).then_some((program, modules))
}

/// A running nginx.
struct Nginx {
    child: Child,
    directory: TempDir,
    url: String,
}

impl Nginx {
    /// Starts nginx and waits until the module has fetched the nodes.
    fn start((program, modules): &(PathBuf, PathBuf), module: &str, member: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("upstream_manager_v2.lua"), module).unwrap();
        let address = free_address();
        let config = directory.path().join("nginx.conf");
        fs::write(&config, configuration(directory.path(), modules, &address.to_string(), member)).unwrap();
        let mut command = Command::new(program);
        command.arg("-c").arg(&config).arg("-p").arg(directory.path());
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let mut nginx = Self { child, directory, url: format!("http://{address}/") };
        wait_until("the module has fetched its nodes", || {
            assert_eq!(nginx.child.try_wait().unwrap(), None, "{}", nginx.log());
            nginx.log().contains("synced namespace: demo nodes: 2")
        });
        nginx
    }

    fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join("error.log")).unwrap_or_default()
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        // Fails if it has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the configuration from the specification, with other addresses and a shorter interval.
fn configuration(directory: &Path, modules: &Path, address: &str, member: &str) -> String {
    let (directory, fixtures) =
        (directory.display(), Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/program/dev"));
    let load: String =
        NGINX_MODULES.iter().map(|module| format!("load_module {}/{module};\n", modules.display())).collect();
    let temporary: String = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .iter()
        .map(|kind| format!("{kind}_temp_path {directory}/{kind};\n"))
        .collect();
    format!(
        r#"daemon off;
master_process off;
{load}pid {directory}/pid;
error_log {directory}/error.log info;
events {{ worker_connections 256; }}
http {{
access_log off;
{temporary}lua_shared_dict upstream_nodes 10m;
lua_shared_dict healthcheck 1m;
lua_package_path "{directory}/?.lua;;{fixtures}/?.lua";
init_by_lua_block {{
    local upstream = require "upstream_manager_v2"
    upstream.init({{ registry_url = "{member}", registry_token = "defaultToken", sync_interval = 1 }})
}}
init_worker_by_lua_block {{
    local upstream = require "upstream_manager_v2"
    upstream.start_sync_timer()
    ngx.timer.every(5, function() upstream.health_check() end)
}}
server {{
    listen {address};
    location / {{
        set $backend "";
        access_by_lua_block {{
            local upstream = require "upstream_manager_v2"
            local backend = upstream.get_backend("demo")
            if not backend then ngx.exit(503) end
            ngx.var.backend = backend
        }}
        proxy_pass http://$backend;
        proxy_set_header Host $host;
        proxy_set_header X-Real-IP $remote_addr;
    }}
}}
}}
"#,
        fixtures = fixtures.display()
    )
}
