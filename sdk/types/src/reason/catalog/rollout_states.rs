//! The sentence that describes the state of a rollout.

reasons! {
    rollout_waiting(new: Reason) "waiting for {new} to be ready for step 1", "等待 {new} 就绪后进入第 1 阶段";
    rollout_before_steps(state: Reason) "{state} before the first step", "{state}，尚未进入第 1 阶段";
    rollout_step(state: Reason, step: Number, count: Number)
        "{state}, step {step} of {count}",
        "{state}，第 {step}/{count} 阶段";
    rollout_share(state: Reason, step: Number, count: Number, new: Reason, share: Text)
        "{state}, step {step} of {count}, {new} has {share}",
        "{state}，第 {step}/{count} 阶段，{new} 占 {share}";
    rollout_share_uncertain(state: Reason, step: Number, count: Number, share: Text)
        "{state}, step {step} of {count}, the planned share of {share} may not be in effect",
        "{state}，第 {step}/{count} 阶段，计划的 {share} 流量比例可能未生效";
    rollout_diverted(state: Reason, step: Number, count: Number, old: Reason)
        "{state}, step {step} of {count}, visitors return to {old}",
        "{state}，第 {step}/{count} 阶段，访客回到 {old}";
    rollout_done(new: Reason, old: Reason) "done, {new} has replaced {old}", "完成，{new} 已替换 {old}";
    rollout_rolled_back(old: Reason) "rolled back to {old}", "已回滚到 {old}";
    rollout_aborted(old: Reason) "aborted, back to {old}", "已中止，恢复到 {old}";

    // Parts of these sentences.
    state_running() "running", "发布中";
    state_blocked() "blocked", "受阻";
    state_paused() "paused", "已暂停";
    each_new_version() "each new version", "各新版本";
    old_versions() "the old versions", "各旧版本";
}
