//! What members say about a change: its errors, its hazards with their remedies, and remarks.

reasons! {
    both(first: Reason, second: Reason) "{first}; {second}", "{first}；{second}";
    in_route(route: Text, reason: Reason) "route \"{route}\": {reason}", "路由“{route}”：{reason}";
    more_remarks(count: Number) "and {count} more remarks", "另有 {count} 条提示";
    unconfirmed(hazards: Reason)
        "{hazards}; if this is intended, send the request again with the ids of its `hazards` in `confirm`",
        "{hazards}；如果确属本意，请在 `confirm` 中列出 `hazards` 的 id 后重新发送请求";
    opens_paths(loss: Reason)
        "{loss}; restrict these paths too, or confirm this with `allow_open`",
        "{loss}；请同样限制这些路径，或用 `allow_open` 确认";

    // Hazards of routes.
    loses_password(paths: Text) "{paths} would be served without a password", "{paths} 将无需密码即可访问";
    loses_allow_list(paths: Text) "{paths} would be served without an allow list", "{paths} 将不受允许列表限制";
    loses_both_restrictions(paths: Text, others: Text)
        "{paths} would be served without a password, and {others} without an allow list",
        "{paths} 将无需密码即可访问，{others} 将不受允许列表限制";
    restrict_each_path()
        "routes inherit nothing: give each its own restriction, the longest path first",
        "路由不继承任何设置：请为每条路由单独设置限制，路径较长的先设";
    bypasses_password(paths: Text, guards: Text)
        "{paths} would serve the same pages as {guards}, without a password",
        "{paths} 将提供与 {guards} 相同的页面，且无需密码";
    bypasses_allow_list(paths: Text, guards: Text)
        "{paths} would serve the same pages as {guards}, without an allow list",
        "{paths} 将提供与 {guards} 相同的页面，且不受允许列表限制";
    restrict_each_host()
        "restrict the path on each host of the namespace (confirm this until the last one has it), or redirect the other hosts",
        "请在该命名空间的每个主机上限制此路径（在最后一个主机之前都需确认），或把其他主机改为重定向";
    restricts_literal_path(routes: Text)
        "routes have no variables, so the restriction of {routes} would cover only a path with that very \"$\"",
        "路由不支持变量，因此 {routes} 的限制只作用于确实带有“$”的路径";
    restrict_prefix()
        "if it stands for other paths, restrict the prefix before it",
        "如果它代表其他路径，请限制它前面的前缀";
    moves_to_missing_namespace(routes: Text, namespaces: Text)
        "{routes} is in use, and would respond with 503 because there is no namespace {namespaces}",
        "{routes} 正在使用，而命名空间 {namespaces} 不存在，它将返回 503";
    correct_namespace() "correct the name, or start the service first", "请更正名称，或先启动服务";

    // Errors of routes.
    redirects_endlessly(route: Text)
        "route \"{route}\" would redirect in a loop; first give its target a route to a namespace. HTTP is redirected to \
         HTTPS without a route for that",
        "路由“{route}”将循环重定向；请先为它的目标添加指向命名空间的路由。HTTP 会自动重定向到 HTTPS，无需为此添加路由";
    restricts_pattern(pattern: Reason)
        "its restriction would leave the paths that it stands for open: {pattern}",
        "它的限制不会作用于它所代表的路径：{pattern}";

    // Remarks about routes.
    literal_segment(segment: Text, prefix: Text)
        "\"{segment}\" is matched literally, because routes have no patterns; write the prefix {prefix}, which matches all \
         paths below it",
        "路由不支持模式匹配，“{segment}”会按字面匹配；请改用前缀 {prefix}，它匹配其下的所有路径";
    literal_dollar(path: Text)
        "\"$\" is matched literally; to match only {path}, write it with --exact, or as HOST={path}",
        "“$”会按字面匹配；要只匹配 {path}，请使用 --exact，或写成 HOST={path}";
    literal_redirect(url: Text)
        "the redirect to \"{url}\" is sent literally; omit its placeholder, because the request's path and query are appended",
        "重定向地址“{url}”会按字面发送；请去掉占位符，请求的路径和查询参数会自动附加";
    literal_request_header(name: Text)
        "the value of \"{name}\" is sent literally, and routes have no variables; remove the edit, because nodes already get \
         X-Real-IP, X-Forwarded-For, -Host, -Port and -Proto, and X-Request-Id",
        "路由不支持变量，“{name}”的值会按字面发送；请删除此设置，节点已会收到 X-Real-IP、X-Forwarded-For、-Host、-Port、-Proto 和 \
         X-Request-Id";
    literal_response_header(name: Text)
        "the value of \"{name}\" is sent literally, and routes have no variables; write a fixed value, or let the application \
         set it",
        "路由不支持变量，“{name}”的值会按字面发送；请写固定值，或由应用自己设置";
    literal_header_name(name: Text)
        "the header name \"{name}\" is compared literally; name each header to remove",
        "头部名称“{name}”会按字面比较；请逐个写出要删除的头部";
    other_redirects_loop(routes: Text)
        "{routes} now redirects in a loop; delete it too, or give its target a route",
        "{routes} 将循环重定向；请一并删除它，或为它的目标添加路由";
    open_during_maintenance(paths: Text)
        "{paths} stays open during the maintenance; to close it too, give it a route with --maintenance",
        "维护期间 {paths} 仍可访问；要一并关闭，请为它添加带 --maintenance 的路由";
    bypasses_rate_limit(paths: Text, guards: Text)
        "{paths} serves the same pages as {guards}, without a rate limit",
        "{paths} 提供与 {guards} 相同的页面，且不受限流";
    restriction_also_covers(route: Text, paths: Text, path: Text)
        "the restriction of {route} also covers paths such as {paths}, which a node may read as {path}; to exempt one, give it \
         a route with --exact",
        "{route} 的限制也作用于 {paths} 等路径，因为节点可能把它们当作 {path}；要豁免某个路径，请为它添加带 --exact 的路由";
    rate_limit_also_covers(route: Text, paths: Text, path: Text)
        "the rate limit of {route} also covers paths such as {paths}, which a node may read as {path}; to exempt one, give it \
         a route with --exact",
        "{route} 的限流也作用于 {paths} 等路径，因为节点可能把它们当作 {path}；要豁免某个路径，请为它添加带 --exact 的路由";
    removes_proxy_header(route: Text, header: Text, routes: Text)
        "to protect {route}, gateways remove a trusted proxy's {header} and similar headers from requests for {routes}; if \
         your proxy sets one itself, add --keep-proxy-header {header}",
        "为保护 {route}，网关会从 {routes} 的请求中删除受信任代理的 {header} 及类似头部；如果该头部由你的代理自己设置，请加上 \
         --keep-proxy-header {header}";
    creates_namespace(ns: Text)
        "namespace \"{ns}\" did not exist and is created; its routes respond with 503 until a node registers",
        "命名空间“{ns}”原本不存在，将随之创建；在有节点注册之前，它的路由返回 503";
    namespace_without_nodes(ns: Text)
        "namespace \"{ns}\" has no nodes; its routes respond with 503 until a node registers",
        "命名空间“{ns}”没有节点；在有节点注册之前，它的路由返回 503";

    // Hazards of splits and namespaces.
    split_without_nodes(ns: Text, online: Text)
        "no version with a share has a node online in \"{ns}\" (online: {online})",
        "“{ns}”中有流量比例的版本都没有在线节点（在线版本：{online}）";
    start_node_first() "start a node first, or correct the version", "请先启动节点，或更正版本";
    renames_live_namespace(ns: Text, new_name: Text)
        "the nodes of \"{ns}\" register and send heartbeats under that name, so \"{new_name}\" would lose them, and its routes would \
         respond with 503",
        "“{ns}”的节点以该名称注册并发送心跳，因此“{new_name}”将失去这些节点，它的路由将返回 503";
    move_nodes_first()
        "start the service under the new name instead, and then point its routes there",
        "请改为以新名称启动服务，再把路由指向它";
    deletes_nodes(ns: Text, nodes: Number, online: Number)
        "namespace \"{ns}\" would be deleted with its nodes: {nodes} registered, {online} online",
        "命名空间“{ns}”将连同它的节点一起删除：已注册 {nodes} 个，在线 {online} 个";
    stop_nodes_first() "stop its services first", "请先停止它的服务";

    // Remarks about traffic.
    no_node_serves(ns: Text)
        "this leaves no node that serves \"{ns}\", so its requests may fail",
        "此更改后“{ns}”没有可用节点，其请求可能会失败";
    share_without_nodes(ns: Text, version: Text, share: Text)
        "{version} has {share} of \"{ns}\", but no node that serves",
        "{version} 占“{ns}”流量的 {share}，但没有可用节点";
    rule_without_nodes(version: Text)
        "the rules for {version} have no effect until one of its nodes serves",
        "在 {version} 有可用节点之前，指向它的规则不起作用";
    serves_rolled_back(ns: Text, version: Text)
        "{version} failed and was rolled back, but gets requests of \"{ns}\" again",
        "{version} 曾发布失败并已回滚，但将重新接收“{ns}”的请求";
    serves_aborted(ns: Text, version: Text)
        "the rollout of {version} was aborted, but it gets requests of \"{ns}\" again",
        "{version} 的发布曾被中止，但它将重新接收“{ns}”的请求";
    leaves_standby(ns: Text, versions: Text)
        "nodes of versions that were on standby get requests of \"{ns}\" again: {versions}",
        "以下待命版本的节点将重新接收“{ns}”的请求：{versions}";
    loses_share(ns: Text, versions: Text)
        "other versions lose their share of \"{ns}\" to the rollout: {versions}",
        "发布开始后，以下版本不再占有“{ns}”的流量：{versions}";
    drops_split_rules()
        "the rules of the split, and its key for sticky users, are deleted too",
        "流量划分的规则和用户粘性设置也会被删除";
    weight_ends_with_version(weight: Number)
        "weight {weight} ends when another version registers at this address",
        "其他版本在此地址注册后，权重 {weight} 失效";
    weight_ends_with_lower_version(weight: Number)
        "weight {weight} ends when another version registers at this address and declares a lower one",
        "其他版本在此地址注册并声明更低的权重后，权重 {weight} 失效";
    weight_ends_with_node(weight: Number)
        "this node has no version, so weight {weight} ends when it deregisters",
        "此节点没有版本，因此它注销后权重 {weight} 失效";
    zero_weight_ends()
        "weight 0 ends when the service deregisters: its next registration gets requests",
        "服务注销后权重 0 失效：下次注册后会接收请求";

    // Errors of splits and rollouts.
    similar_version(version: Text, similar: Text, remedy: Reason)
        "no node has version {version}; did you mean {similar}? If they are different versions, {remedy}",
        "没有节点的版本是 {version}；你是指 {similar} 吗？如果它们确是不同的版本，{remedy}";
    list_both_versions() "give both a share, which may be 0%", "请为两者都指定比例，可以是 0%";
    start_old_version() "start its nodes first", "请先启动它的节点";
    name_old_version() "name the old one with `--from`, or start a node first", "请用 `--from` 指定旧版本，或先启动节点";
    displaces_version(version: Text, share: Text, omitted: Text)
        "no node has version {version}, so its {share} would go to the other listed versions, and \"{omitted}\" would lose \
         all its traffic; correct the version, or confirm by adding {omitted}=0%",
        "没有节点的版本是 {version}，它的 {share} 将转给其他列出的版本，而“{omitted}”将失去全部流量；请更正版本，或加上 \
         {omitted}=0% 以确认";
    split_needs_stable_version(ns: Text)
        "\"{ns}\" has automatic rollouts, so its split must name the stable version; to let all versions serve, run \
         `kengerctl policy set {ns} --auto-rollout=false` first",
        "“{ns}”启用了自动发布，因此流量划分必须指明稳定版本；要让所有版本都接收请求，请先运行 \
         `kengerctl policy set {ns} --auto-rollout=false`";
    rollout_owns_split(version: Text, ns: Text)
        "the rollout of {version} decides about the split of \"{ns}\"; end it first with `kengerctl rollout abort {ns}`",
        "“{ns}”的流量划分目前由 {version} 的发布决定；请先用 `kengerctl rollout abort {ns}` 结束它";
    same_old_and_new(version: Text) "{version} is the old and the new version", "{version} 既是旧版本又是新版本";
    already_serves_all(version: Text, ns: Text)
        "{version} gets all requests of \"{ns}\" already",
        "{version} 已经接收“{ns}”的全部请求";
    nothing_to_replace(ns: Text)
        "no node of another version gets requests in \"{ns}\", so there is nothing to replace; to start a new service, \
         register its nodes",
        "“{ns}”中没有其他版本的节点在接收请求，因此没有可替换的版本；要启动新服务，直接注册它的节点即可";
    several_old_versions(ns: Text, first: Text, second: Text)
        "\"{ns}\" has nodes of several versions, such as {first} and {second}; say which one is replaced: `--from VERSION`",
        "“{ns}”有多个版本的节点，例如 {first} 和 {second}；请指明要替换哪一个：`--from VERSION`";
    old_version_idle(version: Text, ns: Text)
        "the old version {version} gets no requests in \"{ns}\": none of its nodes is online, or it has no share; see \
         `kengerctl node list`",
        "旧版本 {version} 在“{ns}”中没有请求：它没有在线节点，或没有流量比例；见 `kengerctl node list`";
    old_version_minor(version: Text, ns: Text, largest: Text)
        "{version} would get all requests of \"{ns}\" at once, although {largest} gets more now; to move them by hand, use \
         `kengerctl split set`",
        "{version} 将立即接收“{ns}”的全部请求，而目前 {largest} 的请求更多；要手动转移流量，请用 `kengerctl split set`";
    no_active_rollout(ns: Text) "\"{ns}\" has no rollout that is under way", "“{ns}”没有进行中的发布";
    other_rollout(ns: Text, last: Number, expected: Number)
        "the last rollout of \"{ns}\" is {last}, not {expected}; see `kengerctl rollout status {ns}`",
        "“{ns}”最近一次发布是 {last}，不是 {expected}；见 `kengerctl rollout status {ns}`";
    new_version_offline(version: Text, ns: Text)
        "no node of {version} is online in \"{ns}\"; start one first",
        "“{ns}”中 {version} 没有在线节点；请先启动节点";
    wildcard_version() "\"*\" stands for all versions; name one", "“*”代表所有版本；请指定一个版本";
    being_replaced(new: Text, old: Text, ns: Text)
        "the rollout of {new} replaces {old}; to return to it, use `kengerctl rollout abort {ns}`",
        "{new} 的发布正在替换 {old}；要回到该版本，请用 `kengerctl rollout abort {ns}`";
    rollout_under_way(ns: Text, version: Text)
        "\"{ns}\" has a rollout of {version} already; wait for its end, or abort it with `--replace`",
        "“{ns}”已在发布 {version}；请等它结束，或用 `--replace` 中止它";
    needs_again(outcome: Reason) "{outcome}; to try again, add `--again`", "{outcome}；要重试，请加上 `--again`";
    was_rolled_back(version: Text) "{version} was rolled back", "{version} 曾被回滚";
    was_aborted(version: Text) "{version} was aborted", "{version} 曾被中止";
    was_replaced_again(version: Text) "{version} was replaced again", "{version} 发布后又被替换";
    with_cause(reason: Reason, cause: Reason) "{reason} ({cause})", "{reason}（{cause}）";

    // Errors of `undo`.
    cannot_undo(revision: Number, cause: Reason) "cannot undo revision {revision}: {cause}", "无法撤销修订 {revision}：{cause}";
    already_undone(actor: Text, revision: Number)
        "{actor} already undid it in revision {revision}",
        "{actor} 已在修订 {revision} 中撤销了它";
    changed_later(actor: Text, object: Text, revision: Number)
        "{actor} changed {object} in revision {revision}",
        "{actor} 在修订 {revision} 中修改了 {object}";
    deleted_later(actor: Text, object: Text, revision: Number)
        "{actor} deleted {object} in revision {revision}",
        "{actor} 在修订 {revision} 中删除了 {object}";
    weight_was_reset(object: Text)
        "{object} was reset when the node deregistered or expired",
        "{object} 已在节点注销或过期时重置";
}
