//! The table of transitions: each event in each state.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// The node last responded at second 5, and its connections failed from second 10 to second 12.
fn states(second: impl Fn(u32) -> Instant) -> [Identity; 7] {
    let end = End { alive_at: second(5), first_failure: second(10), last_failure: second(12) };
    [
        Identity::Confirmed,
        Identity::Vanished(second(10)),
        Identity::Ended(end),
        Identity::Foreign(end),
        Identity::Claimed(end),
        Identity::Silent(Silence::default()),
        Identity::Lost,
    ]
}

/// Names the new state. `.` is no change at all, and `~` is the same state with other details.
fn outcome(before: Identity, after: Identity) -> &'static str {
    match after {
        _ if after == before => ".",
        _ if std::mem::discriminant(&after) == std::mem::discriminant(&before) => "~",
        Identity::Confirmed => "Confirmed",
        Identity::Vanished(_) => "Vanished",
        Identity::Ended(_) => "Ended",
        Identity::Foreign(_) => "Foreign",
        Identity::Claimed(_) => "Claimed",
        Identity::Silent(_) => "Silent",
        Identity::Lost => "Lost",
    }
}

#[test]
fn each_event_has_its_effect_in_each_state() {
    use Event::*;

    let start = Instant::now();
    let second = |seconds| start + SECOND * seconds;
    let timeout = Interrupted { cause: Interruption::Vanished, last_response: start };
    let refusal = Interrupted { cause: Interruption::Ended, last_response: start };
    let [heartbeat, unreachable] = [true, false].map(|is_reachable| Heartbeat { is_reachable });
    let [offline, forgotten] = [false, true].map(|is_forgotten| Offline { is_forgotten });
    let unlisted = Unlisted { ttl: 30 * SECOND };
    let [needed, replaced] = [true, false].map(|is_selected| Table { is_selected, has_online_sibling: true });

    #[rustfmt::skip]
    let table = [
        // event, second       Confirmed Vanished  Ended     Foreign   Claimed   Silent    Lost
        (Reset, 20,           ".         Confirmed Confirmed Confirmed Confirmed Confirmed Confirmed"),
        (timeout, 20,         "Vanished  .         ~         ~         ~         .         ."),
        (refusal, 20,         "Ended     Ended     ~         ~         ~         Lost      ."),
        (Registration, 1,     ".         .         .         .         .         .         ."),
        (Registration, 7,     ".         .         ~         ~         .         .         ."),
        (Registration, 10,    ".         Confirmed Confirmed Confirmed Confirmed .         ."),
        (heartbeat, 1,        ".         .         .         .         .         .         ."),
        (heartbeat, 7,        ".         .         ~         ~         .         .         ."),
        (heartbeat, 11,       ".         Confirmed ~         ~         .         .         ."),
        (heartbeat, 12,       ".         Confirmed Confirmed Confirmed Confirmed .         ."),
        (unreachable, 20,     ".         .         ~         ~         .         .         ."),
        (Claim, 4,            ".         .         .         .         .         .         ."),
        (Claim, 5,            ".         .         Claimed   Claimed   .         .         ."),
        (ForeignResponse, 20, ".         Foreign   Foreign   .         .         .         ."),
        (CheckPassed, 20,     ".         .         .         Ended     .         .         ."),
        (CheckFailed, 20,     ".         .         .         .         .         ~         ."),
        (offline, 20,         "Silent    Lost      Lost      Lost      Lost      .         ."),
        (forgotten, 20,       "Silent    Lost      Lost      Lost      Lost      ~         ."),
        (unlisted, 20,        "Silent    Silent    Silent    Lost      Lost      .         ."),
        (needed, 20,          ".         .         .         .         .         .         ."),
        (replaced, 20,        ".         .         .         .         .         ~         ."),
        (GivenUp, 20,         ".         .         .         .         .         Lost      ."),
    ];
    for (event, at, expected) in table {
        let outcomes = states(second).map(|state| outcome(state, state.after(event, second(at))));
        assert_eq!(outcomes[..], Vec::from_iter(expected.split_whitespace()), "{event:?} at second {at}");
    }
}

#[test]
fn a_sign_of_life_before_the_end_makes_earlier_claims_harmless() {
    let start = Instant::now();
    let second = |seconds| start + SECOND * seconds;
    let [_, _, ended, ..] = states(second);

    let heartbeat = Event::Heartbeat { is_reachable: true };
    for (event, at, first_claim) in [(heartbeat, 7, 7), (Event::Registration, 7, 8), (heartbeat, 11, 10)] {
        let state = ended.after(event, second(at));
        let outcomes =
            [first_claim - 1, first_claim].map(|at| outcome(state, state.after(Event::Claim, second(at))));
        assert_eq!(outcomes, [".", "Claimed"], "{event:?} at second {at}");
    }
}

#[test]
fn a_silent_node_is_given_up_after_its_ttl_or_once_it_has_been_replaced_for_long() {
    let start = Instant::now();
    let second = |seconds| start + SECOND * seconds;
    let [confirmed, _, ended, _, _, silent, _] = states(second);

    let unlisted = Event::Unlisted { ttl: 30 * SECOND };
    assert_eq!(ended.after(unlisted, second(20)).given_up_at(), Some(second(50)));
    assert_eq!(confirmed.after(unlisted, second(20)).given_up_at(), None);

    let table = |is_selected| Event::Table { is_selected, has_online_sibling: true };
    let replaced = silent.after(table(false), second(20)).after(table(false), second(30));
    assert_eq!(replaced.given_up_at(), Some(second(20) + REPLACED_MAX));
    assert_eq!(replaced.after(table(true), second(40)).given_up_at(), None);
}
