//! The two further meanings that the contents of a numbered account's key have from level 10 on.

use super::{AttemptKey, Intent, Ttl};
use crate::calls::outcome::NumberedCause;

/// Returns the contents of a reservation that states its TTL. `hash` is that of its transfer.
pub(crate) fn contents_with_ttl(hash: u128, ttl: Ttl) -> u128 {
    hash ^ u128::from(ttl.0)
}

/// The contents of a key that a final refusal has used up (L15): the cause in the upper half, where
/// no hash has so small a number, and a part of the request's hash in the lower half.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct NumberedRefusal {
    pub cause: NumberedCause,
    request: u64,
}

impl NumberedRefusal {
    pub(crate) fn new(cause: NumberedCause, attempt: &AttemptKey<'_>) -> NumberedRefusal {
        let request = match attempt.intent {
            Intent::Void => 0,
            intent => attempt.contents as u64 ^ intent.encode()[0].rotate_right(u8::BITS),
        };
        NumberedRefusal { cause, request }
    }

    #[inline]
    pub(crate) fn in_contents(contents: u128) -> Option<NumberedRefusal> {
        let cause = NumberedCause::ALL.into_iter().find(|cause| *cause as u128 == contents >> u64::BITS)?;
        Some(NumberedRefusal { cause, request: contents as u64 })
    }

    pub(crate) fn contents(self) -> u128 {
        u128::from(self.cause as u8) << u64::BITS | u128::from(self.request)
    }
}
