//! Why a gateway does not use a node.

reasons! {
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
    another_program_responds(path: Text)
        "its address stopped accepting connections, and another program seems to have it: {path} no longer has the expected status",
        "其地址曾停止接受连接，现在似乎已被其他程序占用：{path} 不再返回预期的状态码";
    address_claimed()
        "its process has ended, and another service has taken its address",
        "其进程已结束，地址已被其他服务占用";
    ejected(duration: Text, errors: Number, total: Number, other_errors: Number, other_total: Number)
        "ejected for {duration}: {errors} of {total} responses were 5xx, against {other_errors} of {other_total} on \
         other nodes",
        "摘除 {duration}：{errors}/{total} 个响应为 5xx，其他节点为 {other_errors}/{other_total}";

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
}
