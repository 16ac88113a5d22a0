//! Times the work in clients: the Rust SDK, the Python SDK and `kengerctl`.

use std::collections::BTreeMap;
use std::error::Error;
use std::hint::black_box;
use std::process::Command;

use kenger_sdk::Client;
use kenger_sdk::types::api::NodeWeight;
use kenger_testkit::PythonPackages;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use xtask::workspace;

use super::cost::{Cost, time, time_process};
use super::store::{Store, for_each, native_node};
use crate::Plan;
use crate::lab::{TOKEN, output};
use crate::load::ctl;

/// The namespace of the SDKs' views.
const VIEWED: &str = "viewed";
/// One pick takes less time than reading the clock.
const PICKS_PER_CALL: usize = 100;
/// Lines of the imported `.env` file.
const VARIABLES: usize = 50;
const PYTHON_CLIENT: &str = "xtask/bench/src/parts/features/python_client.py";

pub(super) fn measure(store: &Store<'_>, plan: &Plan) -> Result<Vec<Cost>, String> {
    let mut costs = kengerctl(store, plan)?;

    let nodes = store.nodes() / 2;
    for_each(nodes, |n| {
        store.leader.call("POST", "/api/upstream/node/register", &native_node(VIEWED, n)).map(drop)
    })?;
    let size = format!("a view of {nodes} nodes and {} keys", store.keys());
    let rust = rust(store, plan).map_err(|error| format!("the Rust SDK: {error}"))?;
    for (sdk, times) in [("Rust", rust), ("Python", python(store)?)] {
        costs.extend(times.into_iter().map(|(what, us)| Cost::new(format!("{sdk} SDK, {what}"), &size, us)));
    }
    Ok(costs)
}

fn kengerctl(store: &Store<'_>, plan: &Plan) -> Result<Vec<Cost>, String> {
    let lab = store.members.lab();
    let run = |words: &[&str]| ctl(lab, &store.members.endpoints(), words);
    let save = |name, text: &str| lab.write(name, text).map(|path| path.to_string_lossy().into_owned());
    let export = save("export.toml", &String::from_utf8_lossy(&run(&["export"])?))?;
    let entries =
        save("config.toml", &String::from_utf8_lossy(&run(&["config", "export", "--show-secrets"])?))?;
    let variables: String = (0..VARIABLES).map(|n| format!("NAME_{n}=\"value {n}\"\n")).collect();
    let variables = save("app.env", &variables)?;

    let commands: &[(&str, &[&str])] = &[
        ("nodes of a service", &["node", "list", "s0"]),
        ("a key", &["config", "get", "consul/s0/k0"]),
        ("all nodes", &["node", "list"]),
        ("export", &["export"]),
        ("apply without changes", &["apply", &export]),
        ("review of a route", &["route", "set", "s0.example.com/new", "s0", "--dry-run"]),
        ("export of all keys", &["config", "export", "--hide-secrets"]),
        ("import of all keys without changes", &["config", "import", &entries]),
        ("import of a .env file without changes", &["config", "import", &variables, "--prefix", "app."]),
        ("a program with two prefixes", &["config", "exec", "app.", "consul/s0/", "--", "true"]),
    ];
    let size = format!("{} routes, {} nodes and {} keys", store.services, store.nodes(), store.keys());
    let cost = |&(what, words): &(&str, &[&str])| {
        let cpu_us = time(ended_children_us, plan, |_| run(words).map(drop))?;
        Ok(Cost::new(format!("kengerctl, {what}"), &size, cpu_us))
    };
    commands.iter().map(cost).collect()
}

fn ended_children_us() -> Result<f64, String> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN).map_err(|error| error.to_string())?;
    Ok((usage.user_time() + usage.system_time()).num_microseconds() as f64)
}

/// Returns the CPU time of each operation, by name.
fn rust(store: &Store<'_>, plan: &Plan) -> Result<BTreeMap<String, f64>, Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let _context = runtime.enter();
    let client = Client::builder().endpoints(store.members.endpoints()).token(TOKEN).build()?;
    let discovery = client.discover(VIEWED.parse()?)?;
    runtime.block_on(discovery.ready())?;
    let node = discovery.pick().ok_or("the view is empty")?;
    let excluded = [node.clone()];

    let time_picks = |pick: &dyn Fn() -> bool| {
        let picks = |_| (0..PICKS_PER_CALL).all(|_| pick()).then_some(()).ok_or("no node".to_owned());
        time_process(std::process::id(), plan, picks).map(|us| us / PICKS_PER_CALL as f64)
    };
    let pick = time_picks(&|| black_box(discovery.pick()).is_some())?;
    let pick_except = time_picks(&|| black_box(discovery.pick_except(&excluded)).is_some())?;

    let change = async |n: usize| {
        let weight = Some((1 + n % 2).to_string().parse()?);
        let body = NodeWeight::new(node.ns.clone(), node.host.clone(), node.port, weight);
        let revision = client.set_weight(&body).await?.mod_revision;
        let mut view = discovery.ready().await?;
        while view.revision() < revision {
            view = discovery.changed(&view).await;
        }
        discovery.pick().map(drop).ok_or_else(|| Box::<dyn Error>::from("no node"))
    };
    let change = time_process(std::process::id(), plan, |n| {
        runtime.block_on(change(n)).map_err(|error| error.to_string())
    })?;

    let times = [("pick", pick), ("pick except a node", pick_except), ("a change and a pick", change)];
    Ok(times.into_iter().map(|(what, us)| (what.to_owned(), us)).collect())
}

fn python(store: &Store<'_>) -> Result<BTreeMap<String, f64>, String> {
    let root = workspace::root();
    let install = |command: &mut Command| output(command).map(drop);
    let python = kenger_testkit::install_python(&workspace::target(&root), PythonPackages::Default, install)?;

    let mut command = Command::new(python);
    command
        .arg("-B")
        .arg(root.join(PYTHON_CLIENT))
        .arg(store.members.leader_endpoint()?)
        .args([TOKEN, VIEWED]);
    command.env("PYTHONPATH", root.join("sdk/python/src")).env("NO_PROXY", "*");
    serde_json::from_slice(&output(&mut command)?).map_err(|error| format!("{PYTHON_CLIENT}: {error}"))
}
