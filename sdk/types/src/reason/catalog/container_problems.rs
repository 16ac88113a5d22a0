//! Problems of labelled containers, each followed by its remedies.

reasons! {
    container_label_invalid(container: Text, cause: Text)
        "the container {container} has a wrong label: {cause}",
        "容器 {container} 的标签有误：{cause}";
    correct_label()
        "correct the label, and run `docker compose up -d`",
        "请改正标签，然后运行 `docker compose up -d`";
    container_unreachable(container: Text)
        "the container {container} shares no network with the gateway",
        "容器 {container} 与网关不在同一个网络中";
    join_network(network: Text)
        "add the external network {network} to the service's `networks`",
        "请把外部网络 {network} 加入该服务的 `networks`";
    container_unpublished(container: Text)
        "gateways on other machines cannot reach the container {container}",
        "其他机器上的网关无法访问容器 {container}";
    publish_port(port: Number)
        "add {port} to the service's `ports`, without a fixed host port",
        "请把 {port} 加入该服务的 `ports`，不要指定固定的主机端口";
    container_lacks_address(container: Text)
        "the container {container} did not start, because its machine did not have the address in its `ports`",
        "容器 {container} 未能启动：所在机器当时没有其 `ports` 中的地址";
    allow_nonlocal_bind()
        "if a VPN adds that address after Docker has started, set the sysctl `net.ipv4.ip_nonlocal_bind=1`, or that of ipv6; then \
         run `docker compose up -d --force-recreate SERVICE`",
        "如果该地址由 VPN 在 Docker 启动之后添加，请设置 sysctl `net.ipv4.ip_nonlocal_bind=1`（IPv6 同理），然后运行 \
         `docker compose up -d --force-recreate SERVICE`";
    container_not_ready(container: Text, cause: Text)
        "the container {container} is not ready: {cause}",
        "容器 {container} 尚未就绪：{cause}";
    check_container()
        "read its log, and check the labels `kenger.port` and `kenger.health`, which is a path or `tcp`",
        "请查看它的日志，并检查标签 `kenger.port` 和 `kenger.health`（路径或 `tcp`）";
    container_awaits_check(container: Text, seconds: Number)
        "the container {container} accepts connections, but gets no requests until its HEALTHCHECK passes, whose interval is {seconds}s",
        "容器 {container} 已接受连接，但要等 HEALTHCHECK 通过后才会收到请求，而检查间隔是 {seconds} 秒";
    check_sooner()
        "to shorten the wait, add `start_period: 1m` and `start_interval: 1s` to the service's `healthcheck`; before Docker Engine \
         25, set `interval: 5s` instead",
        "要缩短等待，请在该服务的 `healthcheck` 中加上 `start_period: 1m` 和 `start_interval: 1s`；Docker Engine 25 之前请改设 \
         `interval: 5s`";
    container_not_registered(container: Text, cause: Text)
        "the agent cannot register the container {container}: {cause}",
        "agent 无法注册容器 {container}：{cause}";
    recreate_container()
        "fix the cause, or recreate the container",
        "请排除该原因，或重新创建容器";
    container_route_rejected(container: Text, route: Text, cause: Text)
        "the container {container} does not get the route {route}: {cause}",
        "容器 {container} 未获得路由 {route}：{cause}";
    container_name_clash(caller: Text, name: Text, own: Text, foreign: Text, network: Text)
        "when {caller} calls \"{name}\", it can reach {foreign} of another project instead of {own}, because that has the same name \
         in the network {network}",
        "{caller} 访问“{name}”时，可能连到另一个项目的 {foreign} 而不是 {own}，因为前者在网络 {network} 中使用了相同的名称";
    rename_service(name: Text)
        "rename your service, for example to PROJECT-{name}, and update its callers. From Compose 2.33 and Engine 28, \
         `gw_priority: 1` on the caller's `default` network also helps, but only while your service runs",
        "请重命名你的服务（例如改为 项目名-{name}），并更新调用方。从 Compose 2.33 和 Engine 28 起，也可以在调用方的 `default` 网络上设置 \
         `gw_priority: 1`，但只在你的服务运行时有效";
    set_route_or_change_label(route: Text, ns: Text)
        "change the label `kenger.route`, or confirm it with `kengerctl route set {route} {ns}`",
        "请修改标签 `kenger.route`，或用 `kengerctl route set {route} {ns}` 确认该路由";
    set_restricted_route(guards: Text, route: Text, ns: Text, flags: Text)
        "change the label `kenger.route`, or give it the restrictions of {guards}: `kengerctl route set {route} {ns} {flags}`",
        "请修改标签 `kenger.route`，或让它沿用 {guards} 的限制：`kengerctl route set {route} {ns} {flags}`";
    copy_restrictions(guards: Text)
        "change the label `kenger.route`, or create the routes yourself with the restrictions of {guards}, the longer paths first; \
         `kengerctl route list` shows their options",
        "请修改标签 `kenger.route`，或自行创建路由并沿用 {guards} 的限制，路径较长的先建；`kengerctl route list` 会显示它们的选项";
    restore_restrictions()
        "remove the label `kenger.route`, or create the route yourself, with any restrictions that the earlier one had; \
         `kengerctl history` shows them",
        "请移除标签 `kenger.route`，或自行创建该路由并加上原路由的限制；`kengerctl history` 会显示这些限制";
    engine_unavailable(agent: Text, cause: Text)
        "the agent {agent} cannot follow its Docker engine: {cause}",
        "agent {agent} 无法跟踪其 Docker 引擎：{cause}";
    check_engine()
        "check the engine and its socket; a socket proxy must allow reading containers, images and events",
        "请检查引擎及其 socket；socket 代理必须允许读取 containers、images 和 events";
}
