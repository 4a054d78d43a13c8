//! Runs *sequences*: calls in which a program sends several transactions that take effect in order.
//! Each sequence is a separate pipeline, and gets one answer with all outcomes.

use std::collections::HashMap;

use crate::base::types::Time;
use crate::coordinator::{Op, Outcome, PipelineId, PipelineMode, WriteOutcome};
use crate::gateway::calls::for_program;
use crate::gateway::{Gateway, OutcomeRecipient, Sockets};
use crate::net::call::{CallAnswer, CallId, CallResult, named};

/// The pipelines of sequences and HTTP batches are numbered above this. A RESP connection uses its
/// token, which is lower.
const FIRST_PIPELINE: u64 = 1 << 63;

struct Sequence {
    token: usize,
    tag: u64,
    outcomes: Vec<WriteOutcome>,
    /// The number of transactions that have no outcome yet.
    missing: usize,
}

/// The sequences in progress, by the numbers of their pipelines.
#[derive(Default)]
pub(super) struct Sequences {
    in_progress: HashMap<u64, Sequence>,
    /// The number of pipelines that have been created.
    count: u64,
}

impl Sequences {
    pub(super) fn new_pipeline(&mut self, mode: PipelineMode) -> PipelineId {
        self.count += 1;
        PipelineId { number: FIRST_PIPELINE + self.count, mode }
    }
}

impl Gateway {
    /// Starts the transactions in `calls`, up to the first one that the gateway does not accept.
    /// The program resends the rest, and learns the reason only if the first transaction is not
    /// accepted.
    ///
    /// `stops_at_refusal` concerns a refusal by a shard, after which the later transactions are
    /// then skipped.
    pub(super) fn call_sequence(
        &mut self,
        now: Time,
        conns: &mut dyn Sockets,
        token: usize,
        tag: u64,
        calls: &[u8],
        stops_at_refusal: bool,
    ) {
        let mode = if stops_at_refusal { PipelineMode::UntilRefused } else { PipelineMode::UntilUnknown };
        let pipeline = self.sequences.new_pipeline(mode);
        let login = conns.login(token);
        let mut begun = 0;
        let mut refusal = None;
        for call in named::decode_calls(calls).into_iter().flatten() {
            let from = |_| OutcomeRecipient::Sequence { pipeline, index: begun as u32 };

            refusal = self.begin_call(now, conns, token, &login, call.into(), from);
            if refusal.is_some() {
                break;
            }
            begun += 1;
        }
        if begun == 0 {
            let result = refusal.unwrap_or_else(|| CallResult::Denied("no such operation exists".into()));
            conns.answer_call(token, CallAnswer { call: CallId::Op(tag), result });
            return;
        }
        let outcomes = vec![WriteOutcome::Unknown; begun];
        self.sequences.in_progress.insert(pipeline.number, Sequence { token, tag, outcomes, missing: begun });
    }

    /// Stores the outcome of one transaction, and answers the program after the last one.
    pub(super) fn record_sequence_outcome(
        &mut self,
        conns: &mut dyn Sockets,
        pipeline: PipelineId,
        index: u32,
        op: &Op,
        outcome: Outcome,
    ) {
        let Some(sequence) = self.sequences.in_progress.get_mut(&pipeline.number) else { return };
        self.programs.record_end(sequence.token, op);
        sequence.outcomes[index as usize] = for_program(conns, sequence.token, op, outcome.of_write());
        sequence.missing -= 1;
        if sequence.missing == 0
            && let Some(Sequence { token, tag, outcomes, .. }) =
                self.sequences.in_progress.remove(&pipeline.number)
        {
            let result = CallResult::done(Outcome::Sequence(outcomes), None);
            conns.answer_call(token, CallAnswer { call: CallId::Op(tag), result });
        }
    }
}
