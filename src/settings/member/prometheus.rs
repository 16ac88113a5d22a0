//! Settings of the Prometheus server that evaluates the queries of rollouts.

use kenger_cluster::outbound::Prometheus;
use kenger_cluster::outbound::webhook::read_ca_file;
use kenger_types::parse::trim;

use crate::settings::reader::{Reader, is_off, non_empty};

const URL: &str = "prometheus_url";

pub(super) fn read(r: &mut Reader) -> Option<Prometheus> {
    r.group("Rollout queries");
    let url = r
        .setting(URL)
        .help(
            "URL of the Prometheus server for `rollout start --query`, optionally with USER:PASSWORD@; off disables it. \
             Set it on every member",
        )
        .secret()
        .reloaded()
        .optional("URL", |text| non_empty(trim(text)));
    let token = r
        .setting("prometheus_token")
        .help("Bearer token for that server")
        .secret()
        .reloaded()
        .optional("TOKEN", |text| non_empty(trim(text)));
    let roots = r
        .setting("prometheus_ca_file")
        .help("PEM file with CA certificates to trust in addition to those of the system")
        .reloaded()
        .optional("FILE", read_ca_file);

    let url = url.filter(|url| !is_off(url))?;
    Prometheus::new(&url, token.as_deref(), roots).map_err(|error| r.wrong(URL, &error)).ok()
}
