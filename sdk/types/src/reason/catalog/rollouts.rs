//! The state and progress of a rollout.

reasons! {
    // Why a rollout holds.
    no_node_online(version: Text) "no node of {version} is online", "{version} 没有在线节点";
    no_node_healthy(version: Text, problem: Reason)
        "no node of {version} passes its health checks ({problem})",
        "{version} 没有节点通过健康检查（{problem}）";
    never_registered(problem: Reason)
        "{problem}; `kenger run` registers a program only once its health check passes, so see its log",
        "{problem}；`kenger run` 只在程序通过健康检查后才注册它，请查看其日志";
    no_way_back(to: Text, from: Text)
        "{to} fails, but no node of {from} is online",
        "{to} 出现故障，但 {from} 没有在线节点";
    nothing_to_compare(to: Text, from: Text)
        "no node of {from} is online, so {to} cannot be compared; start a node of {from}, or continue with \
         `rollout promote`",
        "{from} 没有在线节点，无法与 {to} 比较；请启动 {from} 的节点，或用 `rollout promote` 继续";
    no_metrics(ns: Text) "no gateway reports metrics for {ns}", "没有网关上报 {ns} 的指标";
    both_fail(to: Text, from: Text)
        "nearly all requests fail on both {from} and {to}, so nothing shows that {to} works",
        "{from} 和 {to} 的请求几乎全部失败，无法证明 {to} 正常";
    no_requests(to: Text, share: Text)
        "{to} gets no requests, although its share is {share}; see `kengerctl node list`",
        "{to} 的流量比例为 {share}，却没有收到请求；见 `kengerctl node list`";
    needs_more_nodes(to: Text, share: Text, nodes: Number, from: Text, stable_nodes: Number)
        "{to} needs more nodes for {share} of the requests: it has {nodes}, and {from} {stable_nodes}",
        "{to} 需要更多节点才能承担 {share} 的请求：它有 {nodes} 个，{from} 有 {stable_nodes} 个";
    looks_worse(to: Text, from: Text) "{to} looks worse than {from}", "{to} 的表现似乎不如 {from}";
    few_successes(to: Text, needed: Number)
        "{to} has fewer than the {needed} successful responses that this step needs",
        "{to} 的成功响应少于本阶段所需的 {needed} 个";
    add_check(reason: Reason)
        "{reason}; with little traffic, start the rollout with `--check PATH`",
        "{reason}；流量较少时，请在发布时加上 `--check PATH`";
    skip_small_steps(reason: Reason)
        "{reason}; with few calls, start the rollout with `--steps 25,100`",
        "{reason}；调用较少时，请在发布时加上 `--steps 25,100`";
    quiet_ok_needs_gateway(reason: Reason)
        "{reason}; `--quiet-ok` has no effect without a gateway, which checks the nodes' health",
        "{reason}；没有网关检查节点的健康状况时，`--quiet-ok` 不起作用";
    unreported_calls(ns: Text)
        "{ns} has direct callers that report no outcomes, and no gateway sees client requests, so nothing shows that their calls \
         work; make the calls with the SDK's `session()` or `call()` and a `register` token (and `flush()` in a job that is killed), \
         add a `--query`, end each step with `kengerctl rollout promote {ns}`, or start the rollout with `--quiet-ok`",
        "{ns} 有不上报结果的直连调用方，且网关没有看到客户端请求，无法证明这些调用正常；请改用 SDK 的 `session()` 或 `call()` \
         并使用 `register` 令牌（会被杀死的任务还要调用 `flush()`），或添加 `--query`，\
         或用 `kengerctl rollout promote {ns}` 逐阶段推进，或在发布时加上 `--quiet-ok`";
    calls_without_status(ns: Text)
        "the direct calls to {ns} have no status, so an error response would look like a success; in `with view.call()`, set \
         `call.response`, or `call.status` for another protocol than HTTP",
        "对 {ns} 的直连调用没有状态码，错误响应也会被当作成功；请在 `with view.call()` 中设置 `call.response`，\
         非 HTTP 协议则设置 `call.status`";
    refuses_direct_calls(to: Text)
        "direct callers keep failing to connect to a node of {to}; repair or deregister that node",
        "直连调用方一直无法连接 {to} 的某个节点；请修复或注销该节点";
    by_direct_calls(reason: Reason) "{reason}; the evidence includes direct calls", "{reason}；证据中包含直连调用";
    direct_calls_lost(to: Text, ns: Text)
        "direct calls have blocked {to}, and a restart of the registry has lost their counts; measure again with \
         `kengerctl rollout resume {ns}`, or run `kengerctl rollout abort {ns}`",
        "直连调用曾使 {to} 阻塞，而注册中心重启后丢失了这些计数；请用 `kengerctl rollout resume {ns}` 重新测量，\
         或运行 `kengerctl rollout abort {ns}`";
    few_clients(to: Text) "hardly any client uses {to}", "几乎没有客户端使用 {to}";
    low_confidence(to: Text, from: Text)
        "more requests are needed to show that {to} is not worse than {from}",
        "需要更多请求才能证明 {to} 不差于 {from}";
    many_in_flight(to: Text) "too many requests to {to} are still in flight", "{to} 仍有过多请求未完成";
    many_failures(to: Text) "too many requests fail to show that {to} works", "失败的请求过多，无法证明 {to} 正常";
    no_success(to: Text, from: Text, ns: Text)
        "{from} has served clients, but no request to {to} has succeeded yet; use the service, or name a path that needs no login \
         with `kengerctl policy set {ns} --check PATH` and release again",
        "{from} 曾正常服务客户端，但发往 {to} 的请求还没有一个成功；请访问该服务，或用 `kengerctl policy set {ns} --check PATH` \
         指定一个无需登录的路径后重新发布";
    check_not_passed(check: Text, to: Text)
        "the check {check} has not passed on {to}",
        "检查 {check} 在 {to} 上未通过";

    // Why a rollout has changed or ended.
    down_too_long(problem: Reason, seconds: Number) "{problem}, for {seconds}s in total", "{problem}，累计 {seconds} 秒";
    last_health_problem(reason: Reason, problem: Reason)
        "{reason}; last health problem: {problem}",
        "{reason}；最后一次健康异常：{problem}";
    restarts(to: Text, count: Number)
        "{to} has exited or become unhealthy {count} times",
        "{to} 已退出或变为不健康 {count} 次";
    stopped_by_gateway(reason: Reason)
        "{reason}; a gateway stopped it while it could not reach the registry",
        "{reason}；网关在无法连接注册中心期间停止了它";
    canary_failed() "the new version failed", "新版本出现故障";
    unopposed(to: Text, from: Text) "no node of {from} is left, so {to} replaces it", "{from} 已没有节点，由 {to} 取代";
    widened() "hardly any client was in the share of the new version", "几乎没有客户端落入新版本的流量比例";
    superseded() "neither version has a node, and a newer one is running", "两个版本都没有节点，且已有更新的版本在运行";
    overtaken(newer: Text) "it was on hold, and {newer} is newer", "发布处于阻塞状态，且已有更新的版本 {newer}";
    replaced() "replaced by another rollout", "被另一次发布取代";
    paused(by: Text) "paused by {by}", "由 {by} 暂停";
    awaiting_machines() "paused until all machines have the new version", "已暂停，等待所有机器部署新版本";
    aborted(by: Text) "aborted by {by}", "由 {by} 中止";
    promoted(by: Text) "promoted by {by}", "由 {by} 推进";

    // Coverage: which paths the canary has served.
    paths_changed(paths: Reason, to: Text, ns: Text)
        "{to} responds differently to {paths}; if this is intended, run `kengerctl rollout accept {ns}`",
        "{to} 对 {paths} 的响应发生了变化；如果这是预期的变化，请运行 `kengerctl rollout accept {ns}`";
    paths_failing(paths: Reason, to: Text, ns: Text)
        "{to} has failed or overdue requests for {paths}; wait for more evidence, or decide with \
         `kengerctl rollout abort {ns}` or `kengerctl rollout accept {ns}`",
        "{to} 上 {paths} 的请求失败或超时；请等待更多证据，或用 `kengerctl rollout abort {ns}` 或 `kengerctl rollout accept {ns}` 做出决定";
    or_abort(reason: Reason, ns: Text)
        "{reason}, and otherwise `kengerctl rollout abort {ns}`",
        "{reason}，否则请运行 `kengerctl rollout abort {ns}`";
    responses(subject: Reason, to: Text, canary: Reason, from: Text, stable: Reason)
        "{subject}: {to} {canary}, whereas {from} {stable}",
        "{subject}：{to} {canary}，而 {from} {stable}";
    checks_differ(check: Text, canary: Reason, from: Text, stable: Reason)
        "checks of {check} {canary}; those on {from} {stable}",
        "对 {check} 的检查{canary}；在 {from} 上的检查{stable}";
    no_login_needed() "succeeded without credentials", "未带凭据也成功了";
    not_tested(summary: Reason, paths: Reason)
        "{summary}. Not tested by clients or by checks, which only read public pages: {paths}",
        "{summary}。以下路径未经客户端或检查测试（检查只读取公开页面）：{paths}";
    only_checked(summary: Reason)
        "{summary}. Logins and writes were not tested, because no client came",
        "{summary}。期间没有客户端访问，登录和写入未经测试";
    little_tested(summary: Reason)
        "{summary}. With few clients and no named paths, a release that breaks any page but / can pass",
        "{summary}。客户端很少，也没有指定检查路径，因此 / 以外的页面即使出错，发布也可能通过";
    suggested_checks(command: Text)
        "To check the most-read pages in later releases, remove any that change data, and run `{command}`",
        "如需在以后的发布中检查访问最多的页面，请先去掉会修改数据的路径，再运行 `{command}`";
    with_suggestion(summary: Reason, suggestion: Reason) "{summary}. {suggestion}", "{summary}。{suggestion}";
    release_regressed(ns: Text, evidence: Reason)
        "a path of {ns} that the last rollout could not test fails since then: {evidence}",
        "{ns} 中上次发布未能测试的路径在发布后出现故障：{evidence}";
    roll_back_release(ns: Text, from: Text)
        "roll back with `kenger deploy {ns} --rollback`, or start the old nodes and run `kengerctl split set {ns} {from}`",
        "请用 `kenger deploy {ns} --rollback` 回滚，或启动旧版本的节点后运行 `kengerctl split set {ns} {from}`";
    roll_back_containers()
        "roll back with `kenger-release SERVICE --rollback`, in the directory of its Compose project on each machine",
        "请在每台机器上该 Compose 项目的目录中运行 `kenger-release SERVICE --rollback` 回滚";
    awaiting_paths(paths: Reason, to: Text)
        "waiting for the first response of {to} to {paths}",
        "等待 {to} 对 {paths} 的首个响应";
    with_evidence(reason: Reason, evidence: Reason) "{reason}. Evidence: {evidence}", "{reason}。依据：{evidence}";
    more_paths(paths: Text, count: Number) "{paths} and {count} more", "{paths} 及另外 {count} 个";
    exercised(summary: Reason, paths: Reason) "{summary}; exercised: {paths}", "{summary}；已验证：{paths}";
    never_exercised(summary: Reason, paths: Reason) "{summary}; never exercised: {paths}", "{summary}；从未验证：{paths}";
    weak_evidence(summary: Reason)
        "{summary}; this is weak evidence, because all responses were redirects or errors",
        "{summary}；所有响应都是重定向或错误，证据较弱";
    pages_unvisited() "the checks have not yet loaded all pages", "检查尚未加载完所有页面";
    pages_left(summary: Reason, count: Number) "{summary}; pages left to check: {count}", "{summary}；待检查的页面：{count}";
    many_unhealthy(to: Text)
        "at least half of the nodes of {to} are unhealthy; see `kengerctl node list`",
        "{to} 至少有一半节点不健康；见 `kengerctl node list`";
    full_load() "the new version has all requests, and the old one stands by", "新版本承担全部请求，旧版本待命";
    also(first: Reason, second: Reason) "{first} | {second}", "{first} | {second}";

    // The progress of a step.
    measuring_baseline(from: Text) "measuring {from} before the first step", "第一阶段开始前，正在测量 {from}";
    no_request_yet(to: Text) "{to} has had no request in this step", "{to} 在本阶段还没有请求";
    waiting_for_check(check: Text) "waiting for the check {check}", "等待检查 {check}";
    requests_succeeded(to: Text, good: Number, total: Number, from: Text, stable_good: Number, stable_total: Number)
        "{to}: {good} of {total} requests succeeded; {from}: {stable_good} of {stable_total}",
        "{to}：{good}/{total} 个请求成功；{from}：{stable_good}/{stable_total}";
    checks_succeeded(to: Text, good: Number, total: Number, from: Text, stable_good: Number, stable_total: Number)
        "{to}: {good} of {total} checks succeeded; {from}: {stable_good} of {stable_total}",
        "{to}：{good}/{total} 次检查成功；{from}：{stable_good}/{stable_total}";
    requests_and_checks(
        requests: Reason, to: Text, good: Number, total: Number, from: Text, stable_good: Number, stable_total: Number
    )
        "{requests}; {to}: {good} of {total} checks succeeded; {from}: {stable_good} of {stable_total}",
        "{requests}；{to}：{good}/{total} 次检查成功；{from}：{stable_good}/{stable_total}";
    with_direct_calls(verdict: Reason, count: Number)
        "{verdict}; direct callers reported {count} calls in this step",
        "{verdict}；直连调用方在本阶段上报了 {count} 次调用";
    needs_more_successes(progress: Reason, count: Number)
        "{progress}; this step needs {count} more successful responses",
        "{progress}；本阶段还需要 {count} 个成功响应";

    // Texts and Prometheus queries of a rollout.
    no_prometheus()
        "the rollout has a query, but the leader has no `prometheus_url`; set it on every member",
        "此发布带有查询，但 leader 没有设置 `prometheus_url`；请在每个成员上设置";
    query_pending(query: Text) "waiting for results of the query `{query}`", "等待查询 `{query}` 的结果";
    query_too_early(query: Text, seconds: Number)
        "waiting another {seconds} s, until the query `{query}` can have seen the new version",
        "还需等待 {seconds} 秒，查询 `{query}` 才能看到新版本的数据";
    query_error(query: Text) "cannot evaluate the Prometheus query `{query}`", "无法执行 Prometheus 查询 `{query}`";
    query_without_data(query: Text)
        "Prometheus has no data, or NaN, for the query `{query}`",
        "Prometheus 对查询 `{query}` 没有返回数据，或返回了 NaN";
    query_not_met(to: Text, query: Text)
        "{to} misses the threshold of the query `{query}`",
        "{to} 未满足查询 `{query}` 的阈值";
    query_value(value: Text) "the value is {value}", "值为 {value}";
}
