//! Problems of certificates, tokens, discovery clients and webhooks, each followed by its remedies.

reasons! {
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
