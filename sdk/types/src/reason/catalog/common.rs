//! Parts of other reasons, and errors of sockets and of the API.

reasons! {
    // Parts of other reasons. `verbatim` is for what no language changes, and for the messages of libraries.
    verbatim(text: Text) "{text}", "{text}";
    explained(reason: Reason, detail: Reason) "{reason}: {detail}", "{reason}：{detail}";
    in_namespace(ns: Text, reason: Reason) "{ns}: {reason}", "{ns}：{reason}";
    at_node(node: Text, problem: Reason) "{node}: {problem}", "{node}：{problem}";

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

    // Errors of the API that a program must tell from others with the same `ErrorCode`.
    missing_token()
        "send a token: `Authorization: Bearer TOKEN` or `X-API-Token: TOKEN`",
        "请提供令牌：`Authorization: Bearer TOKEN` 或 `X-API-Token: TOKEN`";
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
}
