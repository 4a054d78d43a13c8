//! Runs the ordered calls of programs. Each is a pipeline of its own, and has one answer.

use std::collections::BTreeMap;

use crate::base::types::Time;
use crate::gateway::server::Sockets;
use crate::gateway::server::{Gateway, Requester};
use crate::net::call::{Call, CallAnswer, CallResult, named};
use crate::two_phase::{Op, Outcome, PipelineId, PipelineMode, StepOutcome};

/// The pipelines of RESP connections have lower numbers.
const FIRST_PIPELINE: u64 = 1 << 63;

struct Sequence {
    token: usize,
    tag: u64,
    outcomes: Vec<StepOutcome>,
    missing: usize,
}

/// The sequences in progress, by the numbers of their pipelines.
#[derive(Default)]
pub(super) struct Sequences {
    open: BTreeMap<u64, Sequence>,
    count: u64,
}

impl Sequences {
    pub(super) fn new_pipeline(&mut self, mode: PipelineMode) -> PipelineId {
        self.count += 1;
        PipelineId { number: FIRST_PIPELINE + self.count, mode }
    }
}

impl Gateway {
    /// Begins the transactions up to the first one that the gateway refuses. The program sends the
    /// rest again, and hears of that refusal when it concerns the first transaction.
    pub(super) fn call_sequence(
        &mut self,
        now: Time,
        conns: &mut dyn Sockets,
        (token, tag): (usize, u64),
        calls: &[u8],
        stops_at_refusal: bool,
    ) {
        let mode = if stops_at_refusal { PipelineMode::UntilRefused } else { PipelineMode::UntilUnknown };
        let pipeline = self.sequences.new_pipeline(mode);
        let login = conns.login(token);
        let mut begun = 0;
        let refusal = named::decode_calls(calls).into_iter().flatten().find_map(|(_, request)| {
            let from = Requester::Sequence { pipeline, index: begun as u32 };
            let refusal =
                self.begin_call(now, conns, (token, &login), Call { tag, op: Op::ledger(request) }, from);
            begun += usize::from(refusal.is_none());
            refusal
        });
        if begun == 0 {
            let result = refusal.unwrap_or_else(|| CallResult::Denied("no such operation exists".into()));
            conns.answer_call(token, CallAnswer { tag, result });
            return;
        }
        let outcomes = vec![StepOutcome::Unknown; begun];
        self.sequences.open.insert(pipeline.number, Sequence { token, tag, outcomes, missing: begun });
    }

    /// Stores the outcome of one transaction, and answers the program after the last one.
    pub(super) fn answer_step(
        &mut self,
        conns: &mut dyn Sockets,
        (pipeline, index): (PipelineId, u32),
        op: &Op,
        outcome: Outcome,
    ) {
        let Some(sequence) = self.sequences.open.get_mut(&pipeline.number) else { return };
        self.programs.ended(sequence.token, op);
        sequence.outcomes[index as usize] = outcome.into();
        sequence.missing -= 1;
        if sequence.missing == 0
            && let Some(Sequence { token, tag, outcomes, .. }) = self.sequences.open.remove(&pipeline.number)
        {
            let result = CallResult::Done(Outcome::Sequence(outcomes), None);
            conns.answer_call(token, CallAnswer { tag, result });
        }
    }
}
