//! Measures `kenger files` beside nginx.

use std::net::SocketAddr;

use xtask::workspace::find_program;

use crate::lab::{Lab, Process, free_addresses};
use crate::saturation::{Case, Load, Proxy, Traffic, compare, pinned};
use crate::table::Row;
use crate::usage::cores;
use crate::{Plan, nginx};

const FILE_SIZES: [usize; 2] = [1 << 10, 256 << 10];
const CONNECTIONS: usize = 16;

pub(super) fn run(lab: &Lab, plan: &Plan) -> Result<Vec<Row>, String> {
    let Some(program) = find_program("nginx").filter(|_| cores() >= 2) else {
        return Ok(vec![Row::skipped("kenger files", "needs nginx and two cores")]);
    };
    let site = lab.nested("site", &lab.kenger)?;
    let [our_address, their_address] = free_addresses()?;
    let ours = start(&site, our_address)?;
    let config =
        format!("server {{\nlisten {their_address};\nroot {};\nsendfile on;\n}}\n", site.path("").display());
    let theirs = nginx::start(lab, "nginx-files", pinned(&program), &config, nginx::CONNECTIONS)?;
    nginx::wait_for_answer(lab, "nginx-files", their_address)?;

    let servers = [
        Proxy { name: "kenger", pid: ours.pid(), address: our_address },
        Proxy { name: "nginx", pid: theirs.pid(), address: their_address },
    ];
    let mut load = Load::new(&[]).map_err(|error| error.to_string())?;
    let mut rows = Vec::new();
    for bytes in FILE_SIZES {
        // The load requests this path.
        site.write("products", &"x".repeat(bytes))?;
        let traffic = Traffic::new(Case::plain(CONNECTIONS, bytes), None)?;
        let costs = load.measure(&servers, &traffic, plan.proxy_rounds)?;
        rows.extend(compare(&format!("kenger files, {bytes} bytes"), &servers, &costs));
    }
    Ok(rows)
}

/// Serves the directory of `site`, with an index page.
pub(super) fn start(site: &Lab, address: SocketAddr) -> Result<Process, String> {
    site.write("index.html", "index")?;
    let mut command = pinned(&site.kenger);
    command.args(["files", "--listen", &address.to_string()]).arg(site.path(""));
    let process = site.start("files", &mut command)?;
    nginx::wait_for_answer(site, "files", address)?;
    Ok(process)
}
