//! Problems of members and their quorum, each followed by its remedies.

reasons! {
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
    receiving_snapshot(member: Number, leader: Number, received: Text, size: Text)
        "member {member} is receiving a snapshot from member {leader}: {received} of {size}",
        "成员 {member} 正在从成员 {leader} 接收快照：已收到 {received}，共 {size}";
    let_transfer_finish(leader: Number)
        "wait, and restart neither member, or the transfer starts over; if it does not advance, see the log of member {leader}",
        "请等待，不要重启这两个成员，否则传输会从头开始；如果没有进展，请查看成员 {leader} 的日志";
    snapshot_not_stored(member: Number, size: Text, cause: Text)
        "member {member} cannot catch up, and stores no writes, because it cannot store a snapshot of {size}: {cause}",
        "成员 {member} 无法保存大小为 {size} 的快照，因此无法追上进度，也不保存任何写入：{cause}";
    make_room_for_snapshot(size: Text)
        "make sure that its data directory is writable and has more than {size} of free space; the leader tries again within a \
         minute",
        "请确保其数据目录可写，且剩余空间大于 {size}；leader 会在一分钟内重试";
    await_snapshot(members: Text)
        "the majority needs member {members}, so writes resume when its snapshot has arrived; until then, gateways keep \
         serving, and reads with `--stale` work",
        "多数派需要成员 {members}，它收完快照后写入即可恢复；在此之前网关继续转发请求，可以用 `--stale` 读取";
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
}
