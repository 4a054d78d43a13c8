//! The words with which advice names a request, so that a client can follow it in its own
//! interface.

/// How one interface spells the requests and options that remedies mention.
pub(crate) struct Vocabulary {
    pub key: &'static str,
    pub force: &'static str,
    pub account: &'static str,
    pub lookup: &'static str,
    pub open: &'static str,
    pub limit: &'static str,
    pub unfreeze: &'static str,
    pub void: &'static str,
    pub cancel: &'static str,
    /// Whether a transfer may have a session id instead of a key.
    pub has_session_ids: bool,
}

impl Vocabulary {
    /// The end of the message of a refusal that has used up its key (L15).
    pub(crate) fn final_advice(&self) -> String {
        format!("this refusal is final even once its cause is gone, so a new try needs a new {}", self.key)
    }

    /// The words of Redis clients and of `bank client`. The library's functions have the same
    /// names.
    pub(crate) const COMMANDS: Vocabulary = Vocabulary {
        key: "KEY",
        force: "FORCE",
        account: "ACCOUNT",
        lookup: "LOOKUP",
        open: "OPEN",
        limit: "LIMIT",
        unfreeze: "UNFREEZE",
        void: "VOID",
        cancel: "CANCEL",
        has_session_ids: true,
    };
}
