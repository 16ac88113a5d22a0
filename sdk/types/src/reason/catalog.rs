//! Declares each reason: its code, its arguments, and its text in English and Chinese.
//!
//! To add a reason, add an entry and call its function. The compiler checks that both texts use exactly its arguments. A
//! released entry keeps its code, arguments and English text: add another entry instead of changing it.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::ErrorKind;

use super::value::{Argument, Reason};

pub(super) struct Entry {
    pub(super) code: &'static str,
    pub(super) parameters: &'static [(&'static str, Kind)],
    pub(super) english: &'static str,
    pub(super) chinese: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Text,
    Number,
    Reason,
}

macro_rules! parameter {
    (Text) => { impl Display };
    (Number) => { impl Into<u64> };
    (Reason) => { Reason };
}

macro_rules! argument {
    (Text, $value:ident) => {
        Argument::Text($value.to_string())
    };
    (Number, $value:ident) => {
        Argument::Text($value.into().to_string())
    };
    (Reason, $value:ident) => {
        Argument::Reason($value)
    };
}

macro_rules! reasons {
    ($($code:ident($($name:ident: $kind:ident),*) $english:literal, $chinese:literal;)+) => {
        /// The codes that this release knows, for [`Reason::has`].
        #[expect(non_upper_case_globals, reason = "spelled as in JSON")]
        pub mod code {
            $(
                #[doc = $english]
                pub const $code: &str = stringify!($code);
            )+
        }

        pub(super) const ENTRIES: &[Entry] = &[$(Entry {
            code: code::$code,
            parameters: &[$((stringify!($name), Kind::$kind)),*],
            english: $english,
            chinese: $chinese,
        }),+];

        $(
            #[doc = $english]
            pub fn $code($($name: parameter!($kind)),*) -> Reason {
                // Fails to compile if a text omits an argument or names an unknown one.
                let _ = (format_args!($english $(, $name = 0)*), format_args!($chinese $(, $name = 0)*));

                let args = BTreeMap::from([$((stringify!($name).to_owned(), argument!($kind, $name))),*]);
                Reason::new(code::$code, $english, args)
            }
        )+
    };
}

reasons! {
    // Parts of other reasons. `verbatim` is for what no language changes, and for the messages of libraries.
    verbatim(text: Text) "{text}", "{text}";
    explained(reason: Reason, detail: Reason) "{reason}: {detail}", "{reason}：{detail}";
    in_namespace(ns: Text, reason: Reason) "{ns}: {reason}", "{ns}：{reason}";
    at_node(node: Text, problem: Reason) "{node}: {problem}", "{node}：{problem}";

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
    needs_more_successes(progress: Reason, count: Number)
        "{progress}; this step needs {count} more successful responses",
        "{progress}；本阶段还需要 {count} 个成功响应";

    // How two versions differ.
    comparison(
        subject: Reason, bad: Number, total: Number, outcome: Reason, from: Text, stable_bad: Number, stable_total: Number
    )
        "{subject}: {bad} of {total} {outcome}; {from}: {stable_bad} of {stable_total}",
        "{subject}：{bad}/{total} 个请求{outcome}；{from}：{stable_bad}/{stable_total}";
    sent_back() "redirected back to the form", "被重定向回表单";
    on_nodes(comparison: Reason, to: Text, nodes: Text)
        "{comparison} ({to} on {nodes})",
        "{comparison}（{to} 位于 {nodes}）";
    allow_if_intended(comparison: Reason, change: Text)
        "{comparison}; if this is intended, start the rollout with `--allow {change}`",
        "{comparison}；如果这是预期的变化，请在发布时加上 `--allow {change}`";
    all_paths() "all paths", "所有路径";
    check(check: Text) "check {check}", "检查 {check}";
    returned(statuses: Reason) "returned {statuses}", "返回 {statuses}";
    redirected(statuses: Reason) "returned {statuses} (redirect)", "返回 {statuses}（重定向）";
    status_or(status: Number, others: Reason) "{status} or {others}", "{status} 或 {others}";
    slow(duration: Text) "waited longer than {duration}", "的等待超过 {duration}";
    no_response() "got no response", "没有响应";
    abandoned() "were abandoned by the client without a response", "在响应前被客户端放弃";
    interrupted() "were abandoned by the client within the body", "在传输响应体时被客户端放弃";
    broken_body() "had a broken body", "的响应体不完整";
    stalled_body() "stalled in the body", "的响应体停滞";
    failed() "failed", "失败";

    // Why a gateway does not use a node.
    node_unreachable() "requests get no connection or no response", "请求无法建立连接或没有响应";
    not_checked_yet() "not checked yet", "尚未检查";
    no_heartbeats() "no heartbeats", "没有心跳";
    zero_weight() "its weight is 0", "权重为 0";
    failed_while_silent() "it has failed a check since then", "此后有一次健康检查失败";
    awaiting_heartbeat()
        "its address stopped accepting connections, and the registry has not heard from it since",
        "其地址曾停止接受连接，此后注册中心还没有收到它的心跳";
    own_check_fails() "its own health check fails", "它自己的健康检查失败";
    address_claimed()
        "its process has ended, and another service has taken its address",
        "其进程已结束，地址已被其他服务占用";
    ejected(duration: Text, errors: Number, total: Number, other_errors: Number, other_total: Number)
        "ejected for {duration}: {errors} of {total} responses were 5xx, against {other_errors} of {other_total} on \
         other nodes",
        "摘除 {duration}：{errors}/{total} 个响应为 5xx，其他节点为 {other_errors}/{other_total}";

    // Failures that a status hides. Each follows a count, as in `comparison`.
    marked_failed() "were marked as failed by the application", "被应用标记为失败";
    html_for_asset() "returned HTML instead of a script or stylesheet", "返回了 HTML 而不是脚本或样式表";
    blocked_type() "had a Content-Type that browsers block", "的 Content-Type 会被浏览器拦截";
    own_asset_missing() "did not find a script or stylesheet of their page", "找不到所在页面的脚本或样式表";
    websocket_dropped()
        "were WebSockets that the node dropped without a Close frame",
        "的 WebSocket 连接被节点断开，且没有 Close 帧";
    websocket_failed(code: Text)
        "were WebSockets that the node closed with code {code}",
        "的 WebSocket 连接被节点以关闭码 {code} 关闭";
    websocket_closed() "were WebSockets that the node closed immediately", "的 WebSocket 连接被节点立即关闭";

    // Health checks.
    health_status(status: Number, path: Text) "{status} from {path}", "{path} 返回 {status}";
    only_connects() "it accepts connections but does not respond to requests", "节点接受连接，但不响应请求";
    response_timeout(path: Text) "timeout waiting for {path}", "等待 {path} 的响应超时";
    connect_timeout() "timeout while connecting", "连接超时";
    wrong_protocol(path: Text, http_version: Number)
        "the response from {path} is not HTTP/{http_version}; check the policy's protocol",
        "{path} 的响应不是 HTTP/{http_version}；请检查策略中的协议";
    no_http1_response(path: Text, cause: Reason) "no response from {path}: {cause}", "{path} 没有响应：{cause}";
    no_http2_response(path: Text, cause: Reason)
        "no HTTP/2 response from {path}: {cause}",
        "{path} 没有 HTTP/2 响应：{cause}";
    unresolved() "its name has no address", "主机名解析不到地址";
    cannot_check(cause: Reason) "it cannot be checked: {cause}", "无法检查：{cause}";
    grpc_status(status: Text) "gRPC health check: {status}", "gRPC 健康检查：{status}";
    grpc_unknown_service()
        "gRPC health check: NOT_FOUND; check the service name in the policy",
        "gRPC 健康检查：NOT_FOUND；请检查策略中的服务名";
    grpc_unimplemented()
        "gRPC health check: UNIMPLEMENTED; add grpc.health.v1.Health to the server",
        "gRPC 健康检查：UNIMPLEMENTED；请在服务端添加 grpc.health.v1.Health";
    grpc_malformed()
        "gRPC health check: the response is not a gRPC health reply",
        "gRPC 健康检查：响应不是 gRPC 健康检查的应答";

    // What the synthetic checks of a rollout find. Each follows a count, as in `comparison`.
    redirect_loop() "redirected in a loop", "陷入重定向循环";
    render_error() "contained the digest of a React server error", "包含 React 服务端错误的 digest";
    empty_body() "returned an empty body", "返回了空的响应体";
    assets_gone() "returned 200 without any of the page's scripts and stylesheets", "返回 200，但页面不再引用任何脚本或样式表";
    same_page() "returned 200 with the same page as for other URLs", "返回 200，但与其他 URL 的页面相同";
    data_gone() "returned 200 with a fraction of the data", "返回 200，但数据只剩一小部分";
    cors_denied() "returned 200, but did not allow the client's origin (CORS)", "返回 200，但不允许客户端所在的源跨域访问";
    html_for_data() "returned 200 with HTML instead of JSON", "返回 200，但内容是 HTML 而不是 JSON";
    text_missing(text: Text) "lacked the text \"{text}\"", "缺少文本“{text}”";
    status_for_text(status: Text, text: Text)
        "returned {status} without the text \"{text}\"",
        "返回 {status}，且缺少文本“{text}”";
    text_unread(text: Text)
        "lacked the text \"{text}\" in the part that checks can read",
        "在拨测可读取的部分中缺少文本“{text}”";
    text_forbidden(text: Text) "contained the text \"{text}\"", "包含文本“{text}”";
    asset_failed(url: Text, cause: Reason) "could not load {url} ({cause})", "无法加载 {url}（{cause}）";
    asset_unrouted() "no route matches", "没有匹配的路由";

    // TLS to nodes.
    tls_failed(cause: Reason) "TLS handshake failed: {cause}", "TLS 握手失败：{cause}";
    tls_timeout() "timeout during the TLS handshake", "TLS 握手超时";
    tls_untrusted()
        "the certificate is not signed by a trusted CA; set the policy's CA, and serve the full chain",
        "证书不是由受信任的 CA 签发的；请在策略中设置 CA，并提供完整的证书链";
    tls_wrong_name(cause: Reason) "{cause}; set the policy's server name", "{cause}；请在策略中设置服务器名称";
    tls_no_alpn()
        "the node does not offer this HTTP version (ALPN); check the policy's protocol",
        "节点不支持此 HTTP 版本（ALPN）；请检查策略中的协议";
    tls_not_spoken() "the node does not speak TLS; check the policy's protocol", "节点未启用 TLS；请检查策略中的协议";
    tls_closed() "the node closed the connection; check the policy's protocol", "节点关闭了连接；请检查策略中的协议";

    // Addresses that a gateway does not connect to.
    address_barred(address: Text, cause: Reason)
        "its address {address} is not allowed: {cause}",
        "不允许连接地址 {address}：{cause}";
    own_address() "this gateway itself listens there", "本网关自己在监听该地址";
    outside_networks() "it is outside the networks that nodes may be in", "不在允许的节点网段内";
    unspecified_address() "an unspecified address", "未指定地址";
    link_local_address() "a link-local address", "链路本地地址";
    multicast_address() "a multicast address", "组播地址";
    broadcast_address() "a broadcast address", "广播地址";
    metadata_address() "the metadata service of a cloud", "云平台的元数据服务";

    // Errors of sockets, in the words of `ErrorKind`.
    connection_refused() "connection refused", "连接被拒绝";
    connection_reset() "connection reset", "连接被重置";
    connection_aborted() "connection aborted", "连接被中止";
    not_connected() "not connected", "未连接";
    broken_pipe() "broken pipe", "连接已断开";
    unexpected_eof() "unexpected end of file", "连接意外关闭";
    host_unreachable() "host unreachable", "主机不可达";
    network_unreachable() "network unreachable", "网络不可达";
    network_down() "network down", "网络不可用";
    timed_out() "timed out", "超时";
    address_in_use() "address in use", "地址已被占用";
    address_not_available() "address not available", "地址不可用";
    permission_denied() "permission denied", "没有权限";
    out_of_memory() "out of memory", "内存不足";
    invalid_input() "invalid input parameter", "参数无效";
    invalid_data() "invalid data", "数据无效";
    unsupported() "unsupported", "不支持";
    other_error() "other error", "其他错误";

    // Texts and Prometheus queries of a rollout.
    no_gateway_for_texts(ns: Text)
        "required and forbidden texts need a gateway of release 0.5 or later, but none reports for {ns}; see \
         `kengerctl gateway list`",
        "必需文本和禁止文本需要 0.5 或更高版本的网关，但没有这样的网关上报 {ns}；见 `kengerctl gateway list`";
    no_prometheus()
        "the rollout has a query, but the leader has no `prometheus_url`; set it on every member",
        "此发布带有查询，但 leader 没有设置 `prometheus_url`；请在每个成员上设置";
    query_pending(query: Text) "waiting for results of the query `{query}`", "等待查询 `{query}` 的结果";
    query_error(query: Text) "cannot evaluate the Prometheus query `{query}`", "无法执行 Prometheus 查询 `{query}`";
    query_without_data(query: Text)
        "Prometheus has no data, or NaN, for the query `{query}`",
        "Prometheus 对查询 `{query}` 没有返回数据，或返回了 NaN";
    query_not_met(to: Text, query: Text)
        "{to} misses the threshold of the query `{query}`",
        "{to} 未满足查询 `{query}` 的阈值";
    query_value(value: Text) "the value is {value}", "值为 {value}";

    // Errors of the API that a program must tell from others with the same `ErrorCode`.
    token_expired(name: Text, time: Text)
        "the token \"{name}\" expired at {time}; ask an admin for a new one",
        "令牌“{name}”已于 {time} 过期；请向管理员申请新令牌";
    token_revoked(name: Text, time: Text)
        "the token \"{name}\" was revoked at {time}; ask an admin for a new one",
        "令牌“{name}”已于 {time} 被吊销；请向管理员申请新令牌";
    no_gateway(ns: Text)
        "no gateway reports metrics for {ns}, so a failure would go unnoticed; start a gateway for {ns}, see \
         `kengerctl gateway list`, or start a manual rollout (`--manual`)",
        "没有网关上报 {ns} 的指标，故障将无法被发现；请为 {ns} 启动网关（见 `kengerctl gateway list`），\
         或改用手动发布（`--manual`）";
    no_gateway_for_checks(ns: Text)
        "synthetic checks need a gateway of release 0.4 or later, but none reports for {ns}; upgrade or start one, or \
         add a route to {ns}; see `kengerctl gateway list`",
        "合成检查需要 0.4 或更高版本的网关，但没有这样的网关上报 {ns}；请升级或启动网关，或添加指向 {ns} 的路由；\
         见 `kengerctl gateway list`";
    gateway_rejects(gateway: Text, rejection: Reason) "gateway {gateway} {rejection}", "网关 {gateway} {rejection}";
    foreign_cluster(cluster: Text)
        "follows cluster {cluster} and rejects this one; if this cluster replaces it, run `kengerctl cluster replaces \
         {cluster}` after the services have registered, otherwise correct the gateway's --registry",
        "跟随集群 {cluster}，拒绝本集群；如果本集群已取代它，请在服务注册后运行 `kengerctl cluster replaces {cluster}`，\
         否则请更正网关的 --registry";
    cut_off(cause: Reason)
        "is running with outdated routing data, because the members reject it: {cause}",
        "正在使用过时的路由数据，因为成员拒绝了它：{cause}";

    // Current problems of a cluster, each followed by its remedies.
    not_started(member: Number, all: Number)
        "member {member} does not belong to a cluster yet: the first start needs all {all} members",
        "成员 {member} 尚未加入集群：首次启动需要全部 {all} 个成员";
    start_all_members()
        "start the missing members; if they are running, check again in a few seconds",
        "请启动缺少的成员；如果它们已在运行，请几秒后再查看";
    founder_waits(founder: Number, members: Text)
        "member {founder} is founding a new cluster, which needs all members, and waits for member {members}",
        "成员 {founder} 正在创建新集群，这需要全部成员，目前在等待成员 {members}";
    start_without_old_data(founder: Number, members: Text)
        "start member {members}; if a data directory there is from before a restore, first stop the member and move the \
         directory away, but keep it, because it may have writes that the backup lacks; to go on without a lost machine, \
         restart member {founder} with only itself in `members`, and add the others with `kengerctl member add`",
        "请启动成员 {members}；如果其数据目录早于本次恢复，请先停止该成员并移走目录，但要保留它，因为其中可能有备份缺少的写入；\
         如果某台机器已丢失，请让成员 {founder} 的 `members` 只包含它自己并重启它，再用 `kengerctl member add` 添加其他成员";
    founder_emptied(founder: Number, members: Text)
        "the first start was interrupted: member {members} already joined the cluster of member {founder}, whose data \
         directory is now empty",
        "首次启动被中断：成员 {members} 已加入成员 {founder} 的集群，但后者的数据目录现在是空的";
    start_with_data(members: Text)
        "start member {members} without changing any data directory, because one may have the only copy of a write; then \
         check again",
        "请启动成员 {members}，不要改动任何数据目录，因为其中可能有某次写入的唯一副本；然后再次查看";
    repeat_first_start(founder: Number, members: Text)
        "if the earlier directory of member {founder} still exists, restart it with that; otherwise stop member {members}, \
         move the data directories there away, which have no writes, and start again",
        "如果成员 {founder} 原来的目录还在，请用它重启该成员；否则请停止成员 {members}，移走其数据目录（其中没有任何写入），再重新启动";
    not_joined(member: Number)
        "member {member} cannot join the cluster without manual intervention",
        "成员 {member} 无法加入集群，需要人工处理";
    follow_instructions()
        "follow its instructions; to ask the other members, use `--endpoints`",
        "请按它的提示操作；要查询其他成员，请使用 `--endpoints`";
    no_quorum(member: Number, reachable: Number, all: Number, silent: Text)
        "no quorum: member {member} reaches {reachable} of {all} members; no response from {silent}",
        "没有多数派：成员 {member} 只能连接 {all} 个成员中的 {reachable} 个；没有响应的是 {silent}";
    restore_quorum()
        "start the missing members with their data directories, or repair the network; until then, gateways keep \
         serving, and only reads with `--stale` work; if the members are permanently lost, run `kenger recover` on a \
         surviving one",
        "请用原有的数据目录启动缺少的成员，或修复网络；在此之前网关继续转发请求，但只能用 `--stale` 读取；\
         如果这些成员无法恢复，请在剩下的一个成员上运行 `kenger recover`";
    no_leader(member: Number)
        "no leader, although member {member} reaches a majority",
        "没有 leader，但成员 {member} 能连接多数成员";
    leader_silent(leader: Number, member: Number)
        "the leader, member {leader}, does not respond to member {member}",
        "leader（成员 {leader}）没有响应成员 {member}";
    await_election()
        "the members elect another leader within seconds, so check again",
        "成员会在几秒内选出新的 leader，请稍后再查看";
    member_down(member: Number, address: Text, cause: Text)
        "member {member} ({address}) does not respond: {cause}",
        "成员 {member}（{address}）没有响应：{cause}";
    check_member() "check its process, its log and the network", "请检查它的进程、日志和网络";
    restart_member(member: Number)
        "start it again; if its disk is lost, run `kengerctl member replace {member}`",
        "请重新启动它；如果磁盘已损坏，请运行 `kengerctl member replace {member}`";
    quorum_at_risk(remedy: Reason)
        "{remedy}; if one more member fails, nothing can be changed any more",
        "{remedy}；再有一个成员出现故障，就无法做任何更改";
    not_committing(member: Number)
        "writes through member {member} are not committed, although a majority is running",
        "多数成员正在运行，但经由成员 {member} 的写入无法提交";
    repair_members()
        "repair the disks and links that the other problems name; if there are none, run `kenger doctor` on each member's \
         machine; until then, gateways keep serving, and reads with `--stale` work",
        "请修复其他问题中指出的磁盘和链路；如果没有其他问题，请在每个成员的机器上运行 `kenger doctor`；\
         在此之前网关继续转发请求，也可以用 `--stale` 读取";
    regain_quorum()
        "bring back the missing members as their problems say; until then, gateways keep serving, and only reads with \
         `--stale` work; if they are permanently lost, stop the surviving members and run `kenger recover` on one of them",
        "请按各成员的问题提示恢复缺少的成员；在此之前网关继续转发请求，但只能用 `--stale` 读取；\
         如果它们已永久丢失，请停止幸存的成员，并在其中一个上运行 `kenger recover`";
    change_blocked(old: Text, new: Text)
        "a change of the membership is pending, and needs a majority of both the old voters ({old}) and the new ones ({new})",
        "成员变更尚未完成，它同时需要旧投票成员（{old}）和新投票成员（{new}）的多数";
    change_unfinished(member: Number)
        "the change of the membership that concerns member {member} is not finished",
        "涉及成员 {member} 的成员变更尚未完成";
    finish_change(command: Text)
        "unless the change is still running, finish it with `kengerctl member {command}`",
        "如果该变更已不在进行，请用 `kengerctl member {command}` 完成它";
    start_member(peer: Text)
        "if it is stopped, start it with its data directory; if it is running, make it reachable at {peer}",
        "如果它已停止，请用原有的数据目录启动它；如果它正在运行，请确保能通过 {peer} 访问它";
    wake_member(peer: Text)
        "check that its machine is up, that its process is not frozen, and that no firewall blocks {peer}",
        "请确认它的机器正在运行、进程没有卡死，且没有防火墙阻断 {peer}";
    free_address(peer: Text)
        "another program responds at {peer}: stop that program, or change the member's address in its settings; then start \
         the member",
        "{peer} 上响应的是其他程序：请停止该程序，或在成员的设置中更改其地址，然后启动该成员";
    share_secret(member: Number)
        "it is running with another peer secret than member {member}: give both the cluster's `peer_secret`, and restart the \
         one that you have changed",
        "它正在运行，但 peer secret 与成员 {member} 的不同：请为两者设置集群的 `peer_secret`，并重启被修改的成员";
    restore_identity(member: Number, peer: Text)
        "restart the process at {peer} with the id and the data directory of member {member}",
        "请用成员 {member} 的 id 和数据目录重启 {peer} 上的进程";
    or_replace_member(remedy: Reason, member: Number)
        "{remedy}; if its data is lost, start it with an empty directory and run `kengerctl member replace {member}`",
        "{remedy}；如果它的数据已丢失，请用空目录启动它，再运行 `kengerctl member replace {member}`";
    disk_stalled(member: Number, seconds: Number)
        "the disk of member {member} hangs: a write to the log has been waiting for {seconds} s",
        "成员 {member} 的磁盘没有响应：日志写入已等待 {seconds} 秒";
    repair_disk()
        "check the disk and the kernel log of its machine; the member continues when the disk does, or after a reboot",
        "请检查该机器的磁盘和内核日志；磁盘恢复或机器重启后，成员会继续工作";
    inbound_link_failing(member: Number, others: Text, cause: Reason)
        "member {member} is running, but connections to it from member {others} fail: {cause}",
        "成员 {member} 正在运行，但从成员 {others} 到它的连接失败：{cause}";
    outbound_link_failing(member: Number, others: Text, cause: Reason)
        "member {member} is running, but its connections to member {others} fail: {cause}",
        "成员 {member} 正在运行，但它到成员 {others} 的连接失败：{cause}";
    link_only_open() "only those that are already open work", "只有已建立的连接可用";
    link_closed() "they are refused", "连接被拒绝";
    link_silent() "they time out", "连接超时";
    link_stalled() "the data that is sent does not arrive", "发出的数据没有到达";
    link_foreign() "another process responds at the address", "该地址上响应的是其他进程";
    link_other_secret() "the peer secrets differ", "peer secret 不一致";
    repair_link(peers: Text)
        "check the firewalls and the MTU on the way to {peers}, and that `listen_peer` there matches that address",
        "请检查通往 {peers} 的防火墙和 MTU，并确认对方的 `listen_peer` 与该地址一致";
    member_waits(member: Number) "member {member} waits for an operator", "成员 {member} 正在等待人工处理";
    member_warning(member: Number, warning: Text)
        "member {member} warns: {warning}",
        "成员 {member} 发出警告：{warning}";
    read_member_log() "see the member's log for details", "详情见该成员的日志";
    disk_full(member: Number, free: Number, total: Number)
        "the disk of member {member} is nearly full: {free} MB of {total} MB are free",
        "成员 {member} 的磁盘即将写满：共 {total} MB，剩余 {free} MB";
    free_up_space() "free up space: a member stops when its disk is full", "请释放空间：磁盘写满后成员会停止";
    disk_slow(member: Number, ms: Number)
        "the disk of member {member} is slow: a sync of the log takes {ms} ms",
        "成员 {member} 的磁盘很慢：日志落盘耗时 {ms} 毫秒";
    use_faster_disk()
        "use a local SSD without other busy programs; `kenger doctor` measures it",
        "请使用没有其他繁忙程序的本地 SSD；可用 `kenger doctor` 测量";
    clock_skew(member: Number, offset: Text)
        "the clock of member {member} differs from the cluster's time by {offset}",
        "成员 {member} 的时钟与集群时间相差 {offset}";
    synchronize_clock() "synchronize it with NTP", "请用 NTP 同步该时钟";
    backup_failing(member: Number, cause: Text)
        "member {member} cannot write its periodic backup: {cause}",
        "成员 {member} 无法写入定期备份：{cause}";
    check_backup_dir()
        "check the free space and the permissions of `backup_dir`",
        "请检查 `backup_dir` 的剩余空间和权限";
    member_certificate_expiring(member: Number, time: Text)
        "the validity of the API certificate of member {member} ends at {time}",
        "成员 {member} 的 API 证书有效期至 {time}";
    renew_cert_file() "renew `tls_cert_file`", "请更新 `tls_cert_file`";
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
    resolver_failing(gateway: Text, servers: Text)
        "gateway {gateway} cannot resolve the host names of nodes: the name server ({servers}) fails or does not respond",
        "网关 {gateway} 无法解析节点的主机名：DNS 服务器（{servers}）出错或没有响应";
    repair_resolver()
        "repair the name server, or correct /etc/resolv.conf of the gateway; until then, names keep their last addresses, \
         so do not restart the gateway",
        "请修复 DNS 服务器，或更正网关的 /etc/resolv.conf；在此之前主机名沿用上次的地址，因此请不要重启网关";
    client_address_hidden(gateway: Text, bridge: Text)
        "an allow list of gateway {gateway} has rejected a client whose address the container engine replaced with that of its \
         bridge, {bridge}. That happens to IPv6 clients, and to those on the same machine",
        "网关 {gateway} 的允许列表拒绝了一个客户端：容器引擎把它的地址替换成了网桥地址 {bridge}。IPv6 客户端和本机客户端会遇到这种情况";
    reveal_clients(bridge: Text)
        "for IPv6 clients, add docker-compose.ipv6.yml to COMPOSE_FILE. Once no outsider arrives through the bridge, you can add \
         exactly {bridge} to the allow list, or for a proxy on this machine to `trusted_proxies`",
        "对于 IPv6 客户端，请把 docker-compose.ipv6.yml 加入 COMPOSE_FILE。确认没有外部客户端经网桥进入后，可以把 {bridge} \
         这个确切地址加入允许列表；如果是本机的代理，则加入 `trusted_proxies`";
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
    start_service(ns: Text)
        "start or repair the service, or delete its routes; see `kengerctl node list {ns}`",
        "请启动或修复该服务，或删除它的路由；见 `kengerctl node list {ns}`";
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
    certificate_not_issued(name: Text, cause: Text)
        "the certificate {name} cannot be issued: {cause}",
        "证书 {name} 无法签发：{cause}";
    certificate_not_renewed(name: Text, time: Text, cause: Text)
        "the certificate {name} expires at {time} and is not being renewed: {cause}",
        "证书 {name} 将于 {time} 过期，且未能续期：{cause}";
    certificate_expired(name: Text, time: Text)
        "the certificate {name} expired at {time}",
        "证书 {name} 已于 {time} 过期";
    retry_order(host: Text)
        "fix the cause that `kengerctl cert list` shows, then run `kengerctl cert renew {host}`",
        "请排除 `kengerctl cert list` 显示的原因，然后运行 `kengerctl cert renew {host}`";
    upload_certificate()
        "upload a new one with `kengerctl cert add`, or delete it",
        "请用 `kengerctl cert add` 上传新证书，或将其删除";
    certificate_missing(host: Text, cause: Text)
        "{host} requires HTTPS, but has no certificate and will not get one: {cause}",
        "{host} 要求使用 HTTPS，但没有证书，也不会自动获得证书：{cause}";
    provide_certificate()
        "upload one with `kengerctl cert add`, or see `kengerctl acme status`; if the host needs none, give its routes \
         `--allow-http`",
        "请用 `kengerctl cert add` 上传证书，或查看 `kengerctl acme status`；如果该域名不需要证书，请为它的路由加上 `--allow-http`";
    set_up_https()
        "for a public host, turn on ACME with `kengerctl acme enable`; or upload a certificate with `kengerctl cert add`; or, to \
         serve plain HTTP, give its routes `--allow-http`",
        "公网域名请用 `kengerctl acme enable` 开启 ACME；或用 `kengerctl cert add` 上传证书；如果只需明文 HTTP，请为它的路由加上 \
         `--allow-http`";
    token_expiring(name: Text, time: Text)
        "the token \"{name}\" expires at {time}",
        "令牌“{name}”将于 {time} 过期";
    replace_token(name: Text)
        "give its clients a new one from `kengerctl token create`, then run `kengerctl token revoke {name}`",
        "请用 `kengerctl token create` 为其客户端创建新令牌，然后运行 `kengerctl token revoke {name}`";
    token_rejected(address: Text, cause: Reason)
        "requests from {address} are rejected: {cause}",
        "来自 {address} 的请求被拒绝：{cause}";
    replace_client_token()
        "give that client a new token from `kengerctl token create`, or stop it; if it is not yours, block its address",
        "请用 `kengerctl token create` 为该客户端创建新令牌，或将其停止；如果它不是你的客户端，请屏蔽其地址";
    client_rejected(address: Text, cause: Text)
        "a request of the discovery client at {address} was rejected: {cause}",
        "位于 {address} 的服务发现客户端的请求被拒绝：{cause}";
    give_client_credentials()
        "give it a token as its Nacos password or Consul ACL token, or set `anonymous_token_name` and `anonymous_networks`",
        "请将令牌配置为它的 Nacos 密码或 Consul ACL 令牌，或设置 `anonymous_token_name` 和 `anonymous_networks`";
    extend_client_rights()
        "give it a token with that right from `kengerctl token create`, or raise the limit that the error names",
        "请用 `kengerctl token create` 为它创建具有该权限的令牌，或调高错误中提到的上限";
    correct_client()
        "correct the client's settings and restart it; it may be running without being registered",
        "请修正该客户端的配置并重启；它可能仍在运行，但并未注册";
    datacenters_mixed(first: Text, second: Text)
        "Consul clients write keys to the data centers `{first}` and `{second}`, which are the same store here",
        "Consul 客户端向数据中心 `{first}` 和 `{second}` 写入键，但它们在这里是同一个存储";
    name_datacenter()
        "set `consul_datacenter` on all members, so that requests for other data centers are rejected",
        "请在所有成员上设置 `consul_datacenter`，以拒绝发往其他数据中心的请求";
    webhook_failing(source: Text, cause: Text)
        "the webhook of `{source}` keeps failing: {cause}",
        "通过 `{source}` 设置的 webhook 持续失败：{cause}";
    check_webhook()
        "fix the receiver or the webhook's settings; the problem ends when an event is delivered, or the webhook is changed \
         or deleted",
        "请修复接收方或更正 webhook 的设置；成功投递一个事件，或者修改、删除该 webhook 后，此问题即结束";
}

/// Describes the error of a socket.
pub fn io_error(kind: ErrorKind) -> Reason {
    match kind {
        ErrorKind::ConnectionRefused => connection_refused(),
        ErrorKind::ConnectionReset => connection_reset(),
        ErrorKind::ConnectionAborted => connection_aborted(),
        ErrorKind::NotConnected => not_connected(),
        ErrorKind::BrokenPipe => broken_pipe(),
        ErrorKind::UnexpectedEof => unexpected_eof(),
        ErrorKind::HostUnreachable => host_unreachable(),
        ErrorKind::NetworkUnreachable => network_unreachable(),
        ErrorKind::NetworkDown => network_down(),
        ErrorKind::TimedOut => timed_out(),
        ErrorKind::AddrInUse => address_in_use(),
        ErrorKind::AddrNotAvailable => address_not_available(),
        ErrorKind::PermissionDenied => permission_denied(),
        ErrorKind::OutOfMemory => out_of_memory(),
        ErrorKind::InvalidInput => invalid_input(),
        ErrorKind::InvalidData => invalid_data(),
        ErrorKind::Unsupported => unsupported(),
        ErrorKind::Other => other_error(),
        other => verbatim(other),
    }
}
