//! Counts the situations that runs have met: every kind of fault, and every rare path of the
//! protocol. Nearly every fault is counted where it takes effect, not where it is injected. A suite
//! of runs that never meets some situation has a gap in its coverage, and reports that situation.

use serde::{Deserialize, Serialize};

macro_rules! situations {
    ($($name:ident $text:literal,)*) => {
        /// A situation that a suite of runs must meet.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Seen { $($name,)* }

        impl Seen {
            pub const ALL: &[Seen] = &[$(Seen::$name,)*];

            pub fn text(self) -> &'static str {
                match self { $(Seen::$name => $text,)* }
            }
        }
    };
}

situations! {
    // Faults of the network.
    FrameLost "a frame was lost",
    FrameTwice "a frame arrived twice",
    FrameOvertaken "a frame overtook another one on its link",
    FrameSlow "a frame took longer than a second",
    StaleFrame "a frame was delivered again more than a second later",
    StaleRequest "a request was delivered more than a second late, as by a stalled server",
    FrameBroken "a connection broke in the middle of a frame",
    SlowNetwork "a server with a slow network received a message",
    NarrowLink "a message waited more than 100 ms for a narrow link",
    DelayedInQueue "a message to a server was delayed as if in a full queue",
    PartitionHalves "a partition into halves dropped a frame",
    PartitionIsolated "the isolation of one place dropped a frame",
    PartitionBridge "a partition with one bridge dropped a frame",
    PartitionRing "a ring in which only neighbours communicate dropped a frame",
    PartitionOneWay "a one-way cut dropped a frame",
    LinkDown "the cut of a single link dropped a frame",
    ServerSilenced "a server whose messages were dropped still received those of others",
    LinkFlapping "a flapping link dropped a frame",
    // Faults of servers and their disks.
    Crashed "a running server crashed",
    PeerStopped "a server found that a peer refuses connections (P6)",
    FalselyAbsent "an operator reported a running server as down",
    LeaderAssumed "a coordinator was told to assume a leader",
    UnsyncedWriteLost "a power failure lost unsynced bytes",
    UnsyncedWriteTorn "a power failure kept a part of an unsynced write",
    UnsyncedLinesTorn "a power failure kept some cache lines of an unsynced write to the log",
    UnsyncedWriteKept "a power failure kept an unsynced write whole",
    DiedBeforeSync "a server died between appending and syncing",
    DiedBeforeResponding "a server died between syncing and responding",
    DiedOverwriting "a server lost its power while it overwrote votes",
    DiedStarting "a server died during its start",
    WriteFailed "a failed write stopped a server",
    SyncFailed "a failed sync stopped a server",
    RefusedForSpace "a leader without space refused new work",
    NoSpaceToAccept "a follower without space did not accept a proposal",
    ResignedForSpace "a leader without space transferred leadership to a server with space",
    SpaceBack "a server that had run out of space resumed its work",
    TornTailRemoved "a restart removed a torn tail",
    RestartedWithUndecidedVotes "a server restarted with votes above its decided slot",
    Stalled "a server found frames waiting after a stall",
    SlowDisk "a server with a slow disk synced",
    ClockSkewed "a server acted on a clock of the wrong speed",
    ClockJumpedForward "a server acted after its clock jumped forward",
    ClockJumpedBack "a server acted after its clock jumped backward",
    WallClockBack "a server found its wall clock set back",
    HoldTooShort "a reservation was refused, because the clocks disagreed by a tenth of its time (L4)",
    WallClockOutvoted "a slot got its wall time although a clock of the cluster was years ahead (L4)",
    WallTimeFell "a slot had an earlier wall time than the one before it (L4)",
    RaisedInDoubt "a leader proposed to raise an old log with transactions in doubt (P8)",
    PluggedBackIn "a server was cut off and came back",
    RefusedWipedDisk "a server refused to start from a wiped disk (W3)",
    RefusedDamagedDisk "a server refused to start from damaged files (W3)",
    StartedFromDamagedLog "a server started from a damaged log (W2)",
    VotesLost "a server started without votes or decided values that it had lost (W2)",
    FoundBit "a server found a flipped bit (W2)",
    FoundNoise "a server found bytes that it never wrote (W2)",
    FoundSector "a server found an unreadable sector (W2)",
    FoundTruncated "a server found a truncated file (W2)",
    FoundGone "a server found a file missing (W2)",
    FoundLostWrite "a server found that a write never reached the disk (W2)",
    FoundLostOverwrite "a server found that a write over its votes never reached the disk (W2)",
    FoundMisdirected "a server found a write in the wrong place (W2)",
    FoundAfterPower "a server found a segment missing or truncated after a power failure (W1, W2)",
    FoundWhileRunning "a running server found damage (W2)",
    Rewritten "a server replaced a damaged value by a copy from others (W2)",
    RenewedBallot "a leader began a new ballot because another server had lost votes (W2)",
    SegmentDeletedByAge "a segment was deleted because of its age",
    AllLogsDamaged "all servers of a cluster started with damaged logs, and most of them had lost values (W2)",
    LogRepaired "a server with a damaged log knew all its votes again (W2)",
    Salvaged "a server recovered records after damage in its own log (W2)",
    LearnerAsked "a server whose new disk was not admitted yet was asked for a vote (W3)",
    OldDiskIgnored "a message from a lost disk arrived after its server was readmitted with another (W3)",
    OldPromiseLate "a candidate held the promise of a lost disk when it learnt of the new one (W3)",
    OldDiskBack "a disk that was believed lost returned when the new one was about to be admitted (W3)",
    Rejoined "a server with a new disk was readmitted and voted (W3)",
    Founded "a bank was founded when all servers of a cluster had promised (W3)",
    RulesDespiteAbsentServer "a leader proposed the rules of a new bank although a server had never run",
    ProvisionalRejoined "a server that had formatted its new disk itself was readmitted (W3)",
    RollbackDetected "a server found out that its disk was restored from an older image (W4)",
    ExposedByOtherCluster "a server of another cluster exposed a stale disk (W4)",
    StartedWithWrongState "a server started with a wrong state",
    // Snapshots.
    SnapshotTaken "a server finished a snapshot of its own state",
    SegmentDeleted "a snapshot allowed a segment of the log to be deleted",
    DiedWritingSnapshot "a server died while it wrote a snapshot",
    StartedFromSnapshot "a server started from a snapshot",
    SnapshotDamaged "a server started from an older snapshot because the newest was damaged (W2)",
    SnapshotInstalled "a server that lagged behind installed the snapshot of another",
    SnapshotSourceChanged "the transfer of a snapshot continued from another server",
    HistoryWritten "a server's log recorded which transactions committed",
    HistoryIncomplete "a server no longer knew its whole history of transactions",
    // Coordinators.
    DiedWithoutSession "a coordinator died before it had a session",
    DiedUnsent "a coordinator died with a transaction that it had not sent",
    DiedUnvoted "a coordinator died before any vote was decided",
    DiedBetweenVotes "a coordinator died with one vote decided and one open",
    DiedBeforeOutcomes "a coordinator died with every vote decided and no outcome applied",
    DiedBetweenOutcomes "a coordinator died with the outcome applied on one side",
    ResumedTooLate "a suspended coordinator resumed after others had finished its transaction",
    ReplacementOpenedSession "the replacement of a dead coordinator opened a session",
    // Paxos.
    PreVoteRefused "a pre-vote was refused",
    CampaignOutbid "a campaign was refused in favour of a higher ballot",
    DeposedInFlight "a leader was deposed with proposals in flight",
    SteppedDownWithoutQuorum "a leader stepped down because it heard no majority",
    ResignedForShutdown "a leader that was asked to stop transferred leadership",
    ResignedForSlowness "a leader that was too slow transferred leadership",
    CampaignedAsSuccessor "a server campaigned at once because its leader resigned",
    OldValuesProposedAgain "a new leader proposed the undecided values of an old ballot again",
    // Counted whenever any server learns some fetched entries, although it may still lag behind.
    CaughtUp "a candidate fetched values that others knew as decided",
    Resent "a leader sent lost messages again",
    ReadFromDisk "entries for a follower were read from disk",
    StaleBallot "a message with an old ballot was refused",
    LeaderBusy "a leader with a full queue refused a request",
    // Digests (P4).
    DigestConfirmed "a majority reported the same digest",
    DigestsDiffer "a server heard of a digest that differed from its own",
    WrongStateOutvoted "a server with a wrong state was outvoted by a majority and stopped",
    StoppedInDispute "a server stopped because no majority could tell who was right",
    // Transactions, and the recoverers that finish those of failed coordinators.
    FenceFirst "a fence was decided before the prepare",
    FenceAfterYes "a fence found a YES and left it unchanged",
    RetryAnsweredFromRecord "a repeated request was decided and answered from the record",
    RecovererCommitted "a recovery found that a transaction commits",
    RecovererAborted "a recovery found that a transaction aborts",
    RecovererFoundFinished "a recovery found its transaction finished",
    TwoRecoverers "two servers recovered one transaction at once",
    UnknownResolved "an unknown outcome was resolved later",
    NoQuorum "a transaction aborted for lack of a quorum",
    StorageFull "a transaction aborted for lack of space",
    LockContention "a transaction aborted on a lock",
    InsufficientBalance "a transaction aborted on an insufficient balance",
    ReadWaited "a read waited for an in-doubt lock",
    ReadGaveUp "a read gave up on a lock",
    // A drain: the leader withholds its votes on new transactions (T6).
    Draining "a leader kept votes back because a read waited",
    // Shared locks on a numbered account.
    Shared "several transactions in doubt held one account",
    RetriedAfterConflict "a transfer was repeated because others in progress had prevented it",
    RulesChanged "a shard changed its rules while transactions were in doubt",
    Grown "a shard got more accounts",
    AccountNotYetAdded "a client used an account before the bank had it",
    BeyondWindow "a shard refused a sequence number beyond its window",
    SessionRenewed "a coordinator replaced a session whose window was stuck",
    // The status `Finished`: the transaction is below its session's low-water mark.
    Finished "a shard answered that it no longer knows a transaction",
    // The end of sessions; client-chosen ids, keys and reservations of numbered accounts.
    SessionClosed "a session was closed",
    SessionExpired "a session expired",
    SpanExpired "an expiry told another shard of a span with several expired sessions",
    UnusedSessionForgotten "an unused session was forgotten by its issuer alone",
    ExpiryWaits "an expiry was postponed because of an in-doubt YES",
    RefusedForClosedSession "a transaction was refused because its session was closed",
    MentionedAfterExpiry "a log referred to a transaction after its session had expired",
    LiveClientToldClosed "a living client was told that its session is closed",
    LiveClientToldExpired "a living client was told that its session has expired",
    IdReplaced "a transaction got another id in a new session",
    ClientIdAgain "a client submitted a transfer again with the id that it had chosen",
    IdReused "a client used one id for two transfers, and a shard refused the second",
    // Not every transaction: only one that committed with more than two participants.
    Transaction "several transfers took effect together in three shards or more",
    RefusedAfterOtherYes "one shard refused several transfers for which another one had voted YES",
    KeyAlreadyDone "a transaction with a key was asked for again after it had taken effect",
    KeyTaken "a client used one key for two transactions, and the shard refused the second",
    KeyPending "an attempt with a key waited for an earlier one",
    KeyLate "an attempt with a key came so late that the key might have been forgotten",
    NotReserved "a client wanted to spend money that was no longer reserved",
    Reserved "money was reserved",
    PostedInPart "a part of the reserved money was spent in another shard, and the rest came back",
    ReservationExpired "the time of a reservation was over, and the money came back",
    KeyForgotten "a shard forgot the key of a transaction",
    KeyCancelled "a client cancelled the key of a numbered account",
    KeyOfOtherPayer "a transaction took effect whose key did not belong to its lowest payer",
    PostedWithFurther "reserved money of a numbered account was spent together with further transfers",
    CoordinatorIdRefused "a client used an id of a coordinator's own session, and the shard refused it",
    LookedUp "a client looked up an id, and the outcome was known",
    LookedUpInDoubt "a client looked up an id whose outcome was in doubt",
    // Counted when a coordinator finds that a transaction's outcome is lost, not for `Op::Lookup`.
    Forgotten "a client looked up a transaction that every shard had forgotten",
    NoSession "a client was refused a session because there were too many",
    TooManySessions "a request for a session was decided when there were too many",
    // Named accounts.
    TimeRaisedByCommit "a commit raised the time of a shard (L3)",
    AppliedOutOfOrder "a shard applied a commit with an earlier stamp than its time (L3)",
    YesOutlivedFreeze "a transaction committed after its account had got a freeze or another limit (L6)",
    Forced "a forced transfer took effect",
    PostedWithMore "reserved money of a named account was spent together with further transfers",
    NamedReservationExpired "a reservation of a named account ended by the wall clock (L4)",
    ExpiredYearsAhead "a named account's reservation ended in a shard whose time was years ahead of its clocks (L4)",
    AccountClosed "a named account was closed",
    WorldRead "a client read the sum of the parts of world",
    RaisedOnFullDisk "a leader proposed to raise an old log in the reserve of its full disk (P8)",
    DeclinedCancelled "a request was declined because its key was cancelled (L5)",
    DeclinedKeyReused "a request was declined because its key stood for another one (L5)",
    DeclinedNotReserved "a request was declined because nothing was reserved under its key",
    DeclinedUnknownAccount "a request was declined because nobody had opened its account",
    DeclinedExists "a request was declined because its account was opened with another limit",
    DeclinedClosed "a request was declined because its account was closed (L6)",
    DeclinedFrozen "a request was declined because its account was frozen (L6)",
    DeclinedNotEmpty "a request was declined because its account was not empty",
    DeclinedInsufficient "a request was declined because of its account's limit (L1)",
    DeclinedOverflow "a request was declined because a balance would not fit into 64 bits (L1)",
    DeclinedMetadataFull "an edit was declined because its account would have too much metadata (L13)",
    FinallyRefused "a request of named accounts was finally refused (L15)",
    RefusedWithoutAccount "a refusal was recorded for an account that nobody had opened (L15)",
    NumberedFinallyRefused "a request of numbered accounts was finally refused (L15)",
    FieldDiffered "a request was no retry, because a field other than its memo differed (L16)",
    // Journals and their indexes.
    JournalTorn "a power failure lost or tore unsynced events (J2)",
    KeeperFailed "a failed write or sync of a journal or an index stopped a server",
    JournalBlocked "a journal or an index waited for space",
    PausedForJournal "a server took no new slots, because too many events waited for their file",
    JournalGap "a snapshot from another server left a gap in a journal (J2)",
    JournalFetched "a server fetched a part of its journal (J2)",
    RepairedBytes "a server replaced a file of its journal that had wrong bytes (J1)",
    RepairedSector "a server replaced a file of its journal that had an unreadable sector (J1)",
    RepairedTruncated "a server replaced a truncated file of its journal (J1)",
    RepairedGone "a server replaced a missing file of its journal (J1)",
    IndexMerged "a server merged runs of its index",
    IndexDamaged "a server found its index damaged (J3)",
    IndexDeleted "a server restarted without its index (J3)",
    KeysLeftState "a shard left keys to the index (J3)",
    OldKeyFound "a leader found a key in its index (J3)",
    KeySearchOutdated "a shard had forgotten keys beyond the position up to which its leader searched (J3)",
    KeySearchFailed "a leader could not read its index or its journal when it searched for a key (J3)",
    LedWithIncompleteJournal "a server led while its journal or its index was incomplete (J3)",
    ResignedForJournal "a leader with an incomplete journal or index transferred leadership (J3)",
    // Queries about the past.
    LateEvent "a commit was applied long after the shard's time had passed its stamp (J4)",
    RaisedToShard "a reader raised the time of a shard to that of another one (J4)",
    RaisedToClock "a reader raised the time of a shard to a wall time (J4)",
    StatementRead "a client read lines of a statement",
    KeyLookedUp "a client found the lines under a key",
    StreamRead "a client read entries of the stream",
    ConsumerChangedCoordinator "a consumer continued the stream at another coordinator",
    BalancesRead "a client read balances at one moment",
    SearchQueryAnswered "a client found entries by their reference, or read the books of a past moment",
    BooksRead "a client read the books",
    AccountsListed "a client listed the accounts of a shard",
    QueryRefusedFuture "a query was refused because its time was in the future (J4)",
    QueryRefusedNoMajority "a query was refused because a shard had no majority",
    QueryRefusedUnsettled "a query was refused because its accounts were not settled in time (J4)",
    QueryRefusedIncomplete "a query was refused because the leader could not read its journal",
    RaisedWithoutServer "a leader proposed to raise an old log although a server had not returned (P8)",
    // Pipelines.
    Guarded "a transaction was sent ahead of the answer to its predecessor (O2)",
    LoggedRead "a read kept its place among the writes in a log (O6)",
    LoggedReadPutOff "a logged read was put off (O6)",
    EarlyOutcome "a gate got an outcome with its request for votes (O7)",
    PutOff "a guarded transaction was put off, and sent again (O2)",
    WaitedAtGate "a transaction waited at its gate for votes of other shards (O3)",
    GuardFailedByOtherShard "a vote of another shard made a guard fail (O3)",
    Skipped "a pipeline stopped, and skipped a request (O4)",
    ComparedWithModel "an answer in a pipeline was compared with the sequential model (O1)",
    // Splits.
    Split "a shard gave half of its buckets to a child",
    OnlyShardSplit "a bank that was founded with one cluster split",
    SplitAgain "a shard split for the second time",
    ChildSplit "a child split",
    CopyCompared "a child had the ledger of its parent at the same position (G1)",
    CopyLateOrTwice "copied bytes came late or twice (G1)",
    RestartedDuringCopy "a server of a child restarted in the middle of the copy (G1)",
    ReachedChildBeforeCut "a transaction reached a child before its cut (G1)",
    InheritedKey "a child recognised the retry of a request to its parent (G1)",
    InheritedOldKey "a child found the key of a request to its parent in its index (G1, J3)",
    CloseOverlookedChild "a shard refused to close a session, because it counted more clusters (G2)",
    CutPreventedByLock "a lock prevented a cut (G3)",
    PausedForCut "a shard took no new lock, so that it could cut (G3)",
    CutRepeated "the order to cut came again after the cut (G3)",
    CutAfterRaise "a shard cut when its time was beyond its last vote and its last event (G4)",
    ReservationMoved "a child took over an open reservation (G5)",
    // The answer `Moved`, not the move of an account.
    Moved "a shard refused a transaction that was routed before its cut (G6)",
    VoteOutlivedCut "a shard repeated its YES to a transaction that was routed before its cut (G6)",
    ReadAcrossCut "a shard cut between a query and its answer (G7)",
    RepeatedAcrossCut "a request was repeated after a cut had parted its accounts (G8)",
    ReadMomentBeforeCut "a client read balances, books or accounts of a moment before a cut (G9)",
    HoldsListedAcrossCut "a shard cut while a client paged through the reservations (J8)",
    IssuedByChild "a child issued a session (G11)",
    WrittenWithoutFounders "a new client that reached no founder wrote to a child (G11)",
    FilesReplaced "all servers of a cluster lost files of their logs, replaced them, and restarted (W5)",
    // Full buffers, and recoveries from lost disks by `bank recover`.
    BufferFull "a request did not fit into the buffer of its connection (Q1)",
    GaveUp "a gateway gave up the operations of its coordinator (Q2)",
    RecoveryAddedSide "a recovery gave a shard its side of a transaction (R2)",
    RecoveryUndid "a recovery undid a transaction of numbered accounts (R3)",
    RecoveryReopenedAccount "a recovery opened an account again (R2)",
    RecoveryGaveParentCut "a recovery gave a parent the cut that it had lost (G10)",
    RecoveryGaveChildCut "a recovery gave a child the cut that it lacked (G10)",
    RecoveryEmptiedChild "a recovery emptied a child whose cut nobody had (G10)",
    RecoveryKeptLosingVote "a recovery began with a vote for a value that was never decided (R1)",
    // Gateways and their clients.
    GatewayDied "a gateway died with requests in progress",
    AnswerLost "a connection broke while a gateway answered",
    RequestReadAfterBreak "a gateway read a request after its connection had broken",
    GatewayBusy "a gateway refused a request, because its budget was full",
    UnknownTookEffect "a request took effect although its client heard unknown",
    LaterRequestExecuted "an ordered call left a request unknown, and executed a later one (O5)",
    PredictedWrite "the answer to a write through a gateway was predicted (O1)",
    PredictedNumbered "the answer to a request of numbered accounts was predicted (O1)",
    PredictedReversal "the answer to a reversal was predicted (O1, L8)",
    PredictedPost "the answer to a post that began with a read was predicted (L5)",
    PredictedPast "a sum, a list or another read of the past was predicted (O1)",
    ImportRepeated "an import failed, and was run again",
    PostAfterExpiry "an import posted a reservation that had expired in the copy (L9)",
    FreezeOvertook "an import copied a payment after a freeze that had overtaken it (L9)",
    ImportedBankAgreed "a copy answered retries and reversals as its original did (L9)",
    // Changes of a cluster's servers.
    GrownFromOne "a cluster of one got more members (M1)",
    ClusterGrown "a cluster of several servers got more members (M1)",
    ClusterShrunk "a cluster got fewer members, and kept several (M1)",
    ShrunkToOne "a cluster kept only one member (M1)",
    LiveServerSwapped "a new server took the place of a running one (M3)",
    DeadServerSwapped "a new server took the place of one that was down (M4)",
    Released "a cluster released its former members (M4)",
    ChangeCancelled "an announced change was cancelled",
    ThirdSwitch "the members of a cluster changed for the third time, or more often (M3)",
    DiedProposingSwitch "a leader died with a switch that nobody knew as decided (M2)",
    DiedKnowingSwitchAlone "a leader died when only one server knew that the switch was decided (M3)",
    DiedAfterPeerKnewSwitch "a leader died when two servers knew that the switch was decided (M3)",
    DiskFailedAtSwitch "the disk of a leader was damaged or wiped around a switch (M3)",
    CopiedBeforeSwitch "a server that started from a snapshot had the whole journal at its switch (M4)",
    OldFileUsed "a server started with a configuration from before a change",
    RetiredServerStarted "a retired server started with its old disk and configuration",
    RetiredServerStopped "a server learned that it had retired, and stopped",
    // Reshards.
    MovedWithKey "an account moved with a key (B7)",
    MovedWithReservation "an account moved with a reservation (B7)",
    MovedInDoubt "an account was to move while a transaction in doubt locked it (B8)",
}

const COUNT: usize = Seen::ALL.len();

/// The number of times that each situation was met.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "Vec<u64>", into = "Vec<u64>")]
pub struct Coverage([u64; COUNT]);

impl Default for Coverage {
    fn default() -> Self {
        Coverage([0; COUNT])
    }
}

impl Coverage {
    /// Counts one occurrence of `situation`.
    pub fn see(&mut self, situation: Seen) {
        self.0[situation as usize] += 1;
    }

    pub(crate) fn see_if(&mut self, condition: bool, situation: Seen) {
        self.0[situation as usize] += u64::from(condition);
    }

    pub fn count(&self, situation: Seen) -> u64 {
        self.0[situation as usize]
    }

    pub fn merge(&mut self, other: &Coverage) {
        for (mine, theirs) in self.0.iter_mut().zip(&other.0) {
            *mine += theirs;
        }
    }

    /// The situations that were never met.
    pub(crate) fn missing(&self) -> Vec<Seen> {
        Seen::ALL.iter().copied().filter(|s| self.count(*s) == 0).collect()
    }

    /// Lists the situations that were met, one per line, with their counts.
    pub(crate) fn describe_met(&self) -> String {
        let met = Seen::ALL.iter().filter(|situation| self.count(**situation) > 0);
        met.map(|situation| format!("{:>10}  {}\n", self.count(*situation), situation.text())).collect()
    }
}

impl From<Coverage> for Vec<u64> {
    fn from(coverage: Coverage) -> Vec<u64> {
        coverage.0.to_vec()
    }
}

impl TryFrom<Vec<u64>> for Coverage {
    type Error = String;

    fn try_from(counts: Vec<u64>) -> Result<Coverage, String> {
        let counts = counts.try_into().map_err(|counts: Vec<u64>| {
            format!("{} situations are counted, this simulator knows {COUNT}", counts.len())
        })?;
        Ok(Coverage(counts))
    }
}
