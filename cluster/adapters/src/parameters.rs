//! What happens to each parameter and field of the supported endpoints of Consul and Nacos.

use kenger_api::adapter::Result;
use kenger_types::log::THROTTLED;

use crate::http::unsupported;
use Treatment::{Harmless, Implemented, Rejected};

/// A longer name is not logged: it may be a token or a misplaced body.
const LOGGED_NAME_MAX_BYTES: usize = 31;

enum Treatment {
    Implemented,
    /// Ignoring it changes neither which entries a request affects, nor their values or health.
    Harmless,
    /// `NAME=A|B` is accepted with the values A and B, which ask for nothing. `NAME=` is accepted if it is empty.
    Rejected,
}

/// A row applies to the endpoints that begin with its first column. The first row that has a name decides.
const TABLE: &[(&str, Treatment, &str)] = &[
    ("consul/", Implemented, "token dc index wait stale consistent filter"),
    ("consul/", Harmless, "pretty cached max_stale leader near merge-central-config relay-factor"),
    ("consul/", Rejected, "ns=|default|* partition=|default peer= sameness-group= sg= node-meta="),
    ("consul/kv", Implemented, "recurse keys separator seperator raw cas flags"),
    ("consul/kv", Rejected, "acquire release"),
    ("consul/health/", Implemented, "tag passing"),
    ("consul/catalog/service/", Implemented, "tag"),
    ("consul/agent/", Implemented, "replace-existing-checks enable reason note hash format"),
    ("consul/agent/members", Rejected, "wan=|0|false segment=|_all"),
    // The fields of Consul's bodies, in lower case and without underscores.
    ("service", Implemented, "name id address port tags taggedaddresses meta weights enabletagoverride"),
    ("service", Implemented, "check checks"),
    ("service", Harmless, "locality token service datacenter contenthash createindex modifyindex"),
    ("service", Rejected, "kind=typical connect proxy socketpath ports namespace=default partition=default"),
    ("check", Implemented, "id checkid name notes serviceid status output ttl interval timeout tcp grpc"),
    ("check", Implemented, "http method header disableredirects deregistercriticalserviceafter"),
    ("check", Implemented, "tcpusetls grpcusetls tlsservername tlsskipverify"),
    ("check", Implemented, "successbeforepassing failuresbeforewarning failuresbeforecritical"),
    ("check", Harmless, "outputmaxsize token shell h2pingusetls"),
    ("check", Rejected, "args script scriptargs dockercontainerid h2ping udp osservice body"),
    ("check", Rejected, "aliasservice aliasnode namespace=default partition=default"),
    // Both versions of Nacos's HTTP API, and the options of configurations over gRPC.
    ("nacos/", Implemented, "accessToken password namespaceId pageNo pageSize"),
    ("nacos/", Harmless, "username app encoding ak data signature requestId module"),
    ("nacos/ns/", Implemented, "serviceName groupName metadata"),
    ("nacos/ns/instance", Implemented, "ip port weight healthy enabled enable ephemeral beat"),
    ("nacos/ns/instance", Implemented, "cluster clusterName clusters healthyOnly"),
    ("nacos/ns/instance", Harmless, "udpPort clientIP env isCheck tid"),
    // Nacos 2 applies no selector to this list either.
    ("nacos/ns/service/list", Harmless, "selector"),
    ("nacos/ns/service", Implemented, "protectThreshold ephemeral"),
    ("nacos/ns/service", Rejected, "selector=|none"),
    ("nacos/ns/operator/metrics", Rejected, "onlyStatus=|true"),
    ("nacos/cs/", Implemented, "dataId group tenant content type casMd5 Listening-Configs"),
    ("nacos/cs/", Harmless, "appName desc use effect schema config_tags configTags src_user srcUser notify"),
    ("nacos/cs/", Rejected, "beta=|false betaIps= tag= grayName= grayRuleExp= encryptedDataKey="),
    ("nacos/cs/", Rejected, "search=accurate config_detail= types= show delType= ids="),
    ("nacos/cs/", Rejected, "export=|false exportV2=|false import=|false clone=|false"),
];

/// Rejects what Kenger cannot do. A name that the table lacks is only logged, because the originals ignore unknown parameters.
pub(crate) fn check<'a>(endpoint: &str, given: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<()> {
    for (name, value) in given {
        let rows = TABLE.iter().filter(|(prefix, ..)| endpoint.starts_with(prefix));
        let mut rules =
            rows.flat_map(|(_, treatment, rules)| rules.split(' ').map(move |rule| (treatment, rule)));
        match rules.find(|(_, rule)| rule.split('=').next() == Some(name)) {
            Some((Rejected, rule)) if !rule.split(['=', '|']).skip(1).any(|neutral| neutral == value) => {
                return Err(unsupported(format_args!("{name:?} in this request")));
            }
            None if name.len() <= LOGGED_NAME_MAX_BYTES => {
                tracing::warn!(target: THROTTLED, "ignored the unknown parameter {name:?} of a discovery client");
            }
            _ => {}
        }
    }
    Ok(())
}
