//! The kinds of messages.

/// Declares the kinds with their numbers and payload limits in one table.
macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident = $number:literal, max $max:expr;)+) => {
        /// The type of the value in an envelope. Numbers are never reused.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[repr(u16)]
        pub(crate) enum Kind {
            $($(#[$doc])* $name = $number,)+
        }

        impl Kind {
            /// Largest payload of this kind, in bytes.
            pub(crate) const fn payload_max_bytes(self) -> u64 {
                match self {
                    $(Kind::$name => $max,)+
                }
            }

            /// Returns `None` for a number that this release does not know.
            pub(crate) const fn from_number(number: u16) -> Option<Self> {
                match number {
                    $($number => Some(Kind::$name),)+
                    _ => None,
                }
            }
        }
    };
}

kinds! {
    /// Stored: an entry of the Raft log.
    LogEntry = 1, max 4 << 20;
    /// Stored: Raft's vote.
    Vote = 2, max 4 << 10;
    /// Stored: the id of the last committed or the last purged log entry.
    LogId = 3, max 4 << 10;
    /// Stored in the engine: name and length of the current snapshot file.
    SnapshotPointer = 4, max 2 << 10;
    /// Stored: the head of a snapshot file, with the last log entry and the membership that it includes.
    SnapshotHead = 5, max 1 << 20;
    /// Stored: the body of a snapshot file, which is the state. Streamed, see [`super::write_stream`].
    SnapshotBody = 6, max 4 << 30;
    /// Stored beside the engine: how many times the engine was synced.
    SyncCount = 7, max 16;
    /// Stored: starts and positions of the other members' data directories.
    KnownPeers = 8, max 4 << 10;
    /// Stored: the head of a backup, which names the cluster.
    BackupHead = 9, max 4 << 10;
    /// Sent: a request to another member, with its request id.
    PeerRequest = 32, max 8 << 20;
    /// Sent: the response to a [`Kind::PeerRequest`], with the same request id.
    PeerResponse = 33, max 8 << 20;
    /// Sent: the first frame of a connection between members.
    PeerHello = 34, max 2 << 10;
    /// Sent: the accepting member's identity, nonce and proof that it knows the peer secret.
    PeerChallenge = 35, max 2 << 10;
    /// Sent: the connecting member's proof that it knows the peer secret.
    PeerProof = 36, max 2 << 10;
    /// Sent: whether the connection is accepted.
    PeerVerdict = 37, max 2 << 10;
    /// Sent: the id of the sender's start, and the last start of the receiver that the sender accepted.
    PeerIntroduction = 38, max 2 << 10;
    /// Sent: whether the start in a [`Kind::PeerIntroduction`] is accepted.
    PeerDecision = 39, max 2 << 10;
    /// Sent: the request of a process that wants to become a member.
    JoinRequest = 40, max 2 << 10;
    /// Sent: the response to a [`Kind::JoinRequest`].
    JoinResponse = 41, max 64 << 10;
}
