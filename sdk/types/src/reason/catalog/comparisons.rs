//! How the responses of two versions differ.

reasons! {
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
}
