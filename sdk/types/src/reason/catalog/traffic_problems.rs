//! Problems of gateways and of the services behind them, each followed by its remedies.

reasons! {
    gateway_down(gateway: Text) "gateway {gateway} has stopped reporting", "网关 {gateway} 已停止上报";
    restart_gateway(gateway: Text)
        "check its process and its connection to the members, because it may still route by outdated data; if it is gone \
         for good, run `kengerctl gateway forget {gateway}`",
        "请检查它的进程以及它到成员的连接，它可能仍按过时的数据转发请求；如果它已永久下线，请运行 \
         `kengerctl gateway forget {gateway}`";
    routes_unserved(group: Text)
        "no gateway serves the routes of the group {group} any more",
        "已没有网关为分组 {group} 的路由提供服务";
    start_gateway()
        "start a gateway for the group, or delete its routes; if one is running, see its log",
        "请为该分组启动网关，或删除它的路由；如果网关已在运行，请查看它的日志";
    gateway_cut_off(gateway: Text, cause: Reason)
        "gateway {gateway} routes by outdated data, because the members reject it: {cause}",
        "网关 {gateway} 正按过时的数据转发请求，因为成员拒绝了它：{cause}";
    replace_credentials(gateway: Text)
        "`node drain` and `--wait` fail until it has a valid token or is stopped; if it is not yours, revoke its token \
         with `kengerctl token revoke`, and run `kengerctl gateway forget --force {gateway}`",
        "在它换用有效的令牌或停止之前，`node drain` 和 `--wait` 都会失败；如果它不是你的网关，请用 `kengerctl token revoke` \
         吊销其令牌，再运行 `kengerctl gateway forget --force {gateway}`";
    gateway_foreign(gateway: Text, cluster: Text)
        "gateway {gateway} follows cluster {cluster} and rejects all changes of this one",
        "网关 {gateway} 跟随的是集群 {cluster}，不接受本集群的任何变更";
    replace_cluster(cluster: Text)
        "if this cluster replaces it, run `kengerctl cluster replaces {cluster}` after the services have registered; \
         otherwise correct the gateway's `--registry`",
        "如果本集群用于取代它，请在服务注册完成后运行 `kengerctl cluster replaces {cluster}`；否则请更正网关的 `--registry`";
    gateway_lacks_keys(gateway: Text, count: Number, cause: Text)
        "gateway {gateway} lacks the private keys of {count} of the certificates: {cause}",
        "网关 {gateway} 缺少 {count} 个证书的私钥：{cause}";
    grant_keys()
        "see `kengerctl cert list`; a gateway needs a token from `kengerctl token create NAME --role gateway --keys`",
        "见 `kengerctl cert list`；网关需要使用 `kengerctl token create NAME --role gateway --keys` 创建的令牌";
    registry_unreachable(gateway: Text, cause: Text)
        "gateway {gateway} cannot reach a working registry, and routes by its last data: {cause}",
        "网关 {gateway} 无法连接可用的注册中心，正按最后的数据转发请求：{cause}";
    check_registry()
        "run `kengerctl cluster status`; check the members, their disks, the network and the gateway's token",
        "请运行 `kengerctl cluster status`，并检查成员、它们的磁盘、网络以及网关的令牌";
    namespace_unserved(ns: Text, cause: Reason)
        "no node serves the requests for {ns}: {cause}",
        "没有节点能处理 {ns} 的请求：{cause}";
    no_weighted_node() "none is online with a weight above 0", "没有权重大于 0 的在线节点";
    heartbeats_stopped(ns: Text, silent: Number, all: Number)
        "{silent} of {all} nodes of {ns} have stopped their heartbeats; gateways still use those that respond",
        "{ns} 的 {all} 个节点中有 {silent} 个停止了心跳；网关仍会使用有响应的节点";
    only_rejected(ns: Text, version: Text)
        "{version} is running, but it was rolled back and gets no writes until `kengerctl split set {ns} {version}`",
        "{version} 正在运行，但它已被回滚，运行 `kengerctl split set {ns} {version}` 之前不会收到写请求";
    only_standby(ns: Text, version: Text)
        "{version} is running, but it is on standby until `kengerctl split set {ns} {version}`",
        "{version} 正在运行，但它处于待命状态，运行 `kengerctl split set {ns} {version}` 之后才会收到请求";
    resolver_failing(gateway: Text, servers: Text)
        "gateway {gateway} cannot resolve the host names of nodes: the name server ({servers}) fails or does not respond",
        "网关 {gateway} 无法解析节点的主机名：DNS 服务器（{servers}）出错或没有响应";
    repair_resolver()
        "repair the name server, or correct /etc/resolv.conf of the gateway; until then, names keep their last addresses, \
         so do not restart the gateway",
        "请修复 DNS 服务器，或更正网关的 /etc/resolv.conf；在此之前主机名沿用上次的地址，因此请不要重启网关";
    stats_omitted(gateway: Text, namespaces: Number, rollouts: Number)
        "the report of gateway {gateway} is too large, and lacks the stats of its least busy namespaces ({namespaces}) and the \
         details of rollouts ({rollouts}); its total request rate is right",
        "网关 {gateway} 的报告过大，省略了请求最少的命名空间（{namespaces} 个）的统计和发布（{rollouts} 个）的明细；总请求速率仍然准确";
    divide_gateways()
        "divide the routes among gateway groups, and run fewer rollouts concurrently; the gateway's /metrics has all stats",
        "请把路由分给多个网关组，并减少同时进行的发布；网关的 /metrics 中有全部统计";
    client_address_hidden(gateway: Text, bridge: Text)
        "an allow list of gateway {gateway} has rejected a client whose address the container engine replaced with that of its \
         bridge, {bridge}. That happens to IPv6 clients, and to those on the same machine",
        "网关 {gateway} 的允许列表拒绝了一个客户端：容器引擎把它的地址替换成了网桥地址 {bridge}。IPv6 客户端和本机客户端会遇到这种情况";
    reveal_clients(bridge: Text)
        "for IPv6 clients, add docker-compose.ipv6.yml to COMPOSE_FILE. Once no outsider arrives through the bridge, you can add \
         exactly {bridge} to the allow list, or for a proxy on this machine to `trusted_proxies`",
        "对于 IPv6 客户端，请把 docker-compose.ipv6.yml 加入 COMPOSE_FILE。确认没有外部客户端经网桥进入后，可以把 {bridge} \
         这个确切地址加入允许列表；如果是本机的代理，则加入 `trusted_proxies`";
    reveal_clients_and_peers(bridge: Text)
        "for IPv6 clients, add docker-compose.ipv6.yml to COMPOSE_FILE. Tailscale also hides its peers behind the bridge: run \
         `tailscale set --snat-subnet-routes=false`. Once no outsider arrives through the bridge, you can add exactly {bridge} to \
         the allow list for clients on this machine, or to `trusted_proxies` for a proxy or tunnel there",
        "对于 IPv6 客户端，请把 docker-compose.ipv6.yml 加入 COMPOSE_FILE。Tailscale 也会把其设备的地址伪装成网桥地址：请运行 \
         `tailscale set --snat-subnet-routes=false`。确认没有外部客户端经网桥进入后，可以把 {bridge} 这个确切地址加入允许列表以放行\
         本机的客户端；如果是本机的代理或隧道，则加入 `trusted_proxies`";
    reveal_clients_safely(bridge: Text)
        "for IPv6 clients, add docker-compose.ipv6.yml to COMPOSE_FILE. Tailscale also hides its peers behind the bridge: run \
         `tailscale set --snat-subnet-routes=false`. Only once no outsider arrives through the bridge, add exactly {bridge} to \
         the allow list for clients on this machine, or to `trusted_proxies` for a proxy or tunnel there. Before that, either \
         lets strangers pass the allow list",
        "对于 IPv6 客户端，请把 docker-compose.ipv6.yml 加入 COMPOSE_FILE。Tailscale 也会把其设备的地址伪装成网桥地址：请运行 \
         `tailscale set --snat-subnet-routes=false`。只有确认没有外部客户端经网桥进入后，才能把 {bridge} 这个确切地址加入允许列表以放行\
         本机的客户端，或为本机的代理或隧道把它加入 `trusted_proxies`。在此之前，这两种做法都会让陌生人通过允许列表";
    proxy_untrusted(gateway: Text, proxy: Text)
        "gateway {gateway} does not trust the proxy or tunnel at {proxy}: allow lists admit or reject all its visitors by that \
         address, and routes that require HTTPS redirect or reject them",
        "网关 {gateway} 不信任位于 {proxy} 的代理或隧道：允许列表按该地址放行或拒绝它的所有访客，要求 HTTPS 的路由则会重定向或拒绝它们";
    trust_proxy(proxy: Text)
        "if only your proxy connects from there, add {proxy} to `trusted_proxies` (KENGER_GATEWAY_TRUSTED_PROXIES), and let it set \
         X-Forwarded-For and X-Forwarded-Proto. A container's address can change: see the tunnel in docs/compose-files.md",
        "如果只有你的代理会从该地址连接，请把 {proxy} 加入 `trusted_proxies`（KENGER_GATEWAY_TRUSTED_PROXIES），并让它设置 \
         X-Forwarded-For 和 X-Forwarded-Proto。容器的地址会变化，请参照 docs/zh-CN/compose-files.md 中的隧道配置";
    trust_own_proxy(proxy: Text)
        "if only your proxy connects from there, add {proxy} to `trusted_proxies` (KENGER_GATEWAY_TRUSTED_PROXIES), and let it set \
         X-Forwarded-For and X-Forwarded-Proto. Do not if visitors can arrive from that address too, as through NAT or a \
         container's bridge: they could then claim any address, and pass every allow list. A container's address can change: see \
         the tunnel in docs/compose-files.md",
        "如果只有你的代理会从该地址连接，请把 {proxy} 加入 `trusted_proxies`（KENGER_GATEWAY_TRUSTED_PROXIES），并让它设置 \
         X-Forwarded-For 和 X-Forwarded-Proto。如果访客也可能经 NAT 或容器网桥从该地址进入，则不要这样做：他们将能冒充任意地址，\
         通过所有允许列表。容器的地址会变化，请参照 docs/zh-CN/compose-files.md 中的隧道配置";
    distrust_bridge(bridge: Text)
        "{bridge} is the container's bridge, through which IPv6 and Tailscale visitors arrive too, so one of them may have forged \
         the header. If you trust it, they can claim any address, and pass every allow list. Without a proxy on this machine, \
         trust nothing. With one, first add docker-compose.ipv6.yml to COMPOSE_FILE, and for Tailscale run \
         `tailscale set --snat-subnet-routes=false`; only then add {bridge} to `trusted_proxies`",
        "{bridge} 是容器的网桥，IPv6 和 Tailscale 访客也经由它进入，因此该请求头可能是某个访客伪造的。一旦信任它，这些访客就能冒充任意地址，\
         通过所有允许列表。如果本机没有代理，请不要信任它。如果有，请先把 docker-compose.ipv6.yml 加入 COMPOSE_FILE，使用 Tailscale 时\
         还要运行 `tailscale set --snat-subnet-routes=false`，之后才能把 {bridge} 加入 `trusted_proxies`";
    address_failing(ns: Text, problem: Reason)
        "a host name of {ns} has an address that fails: {problem}",
        "{ns} 的一个主机名下有地址出现故障：{problem}";
    check_address()
        "check the container or machine with that address, or remove the address from the name",
        "请检查该地址对应的容器或机器，或从主机名中移除该地址";
    check_heartbeats()
        "check the connection between these nodes and the members, and their `KENGER_TOKEN`",
        "请检查这些节点到成员的网络连接，以及它们的 `KENGER_TOKEN`";
    version_lost(ns: Text, version: Text)
        "version {version} of {ns} has lost its last node: no heartbeats",
        "{ns} 的版本 {version} 失去了最后一个节点：没有心跳";
    check_process() "check its process and its machine", "请检查它的进程和机器";
    worker_crashed(worker: Text) "its worker {worker} crashed", "其 worker {worker} 崩溃";
    server_crashed() "its server crashed", "其服务进程崩溃";
    crash_loop(ns: Text, version: Text, cause: Reason)
        "{ns} {version} is in a crash loop: {cause}",
        "{ns} {version} 反复崩溃：{cause}";
    read_application_log(ns: Text)
        "read its log with `kenger app logs {ns}`, then fix it or roll it back",
        "请用 `kenger app logs {ns}` 查看日志，然后修复或回滚";
    deployment_paused(ns: Text, version: Text, cause: Reason)
        "the deployment of {ns} {version} is paused: {cause}",
        "{ns} {version} 的部署已暂停：{cause}";
    deployment_unfinished()
        "the old version is stopped, and the command was cut off or takes longer than expected",
        "旧版本已停止，而部署命令被中断或耗时超出预期";
    on_machine(machine: Text, cause: Reason) "{cause} (on {machine})", "{cause}（位于 {machine}）";
    continue_deployment()
        "once its command has ended, run that again, or deploy a fixed version",
        "请在部署命令结束后重新运行它，或部署修复后的版本";
    continue_or_go_back(command: Text)
        "once its command has ended, run that again, or deploy a fixed version. If the old version works with the data, go back: `{command}`",
        "请在部署命令结束后重新运行它，或部署修复后的版本。如果旧版本能使用现有数据，可以回退：`{command}`";
    start_service(ns: Text)
        "start or repair the service, or delete its routes; see `kengerctl node list {ns}`",
        "请启动或修复该服务，或删除它的路由；见 `kengerctl node list {ns}`";
}
