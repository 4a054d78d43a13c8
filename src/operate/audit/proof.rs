//! The hashes that an auditor keeps, so that a later audit can prove that the journals up to there
//! are unchanged.

use std::fmt;
use std::path::Path;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};

use crate::bank::named::Anchor;
use crate::base::os::whole;
use crate::base::types::{ShardId, digits};
use crate::terminal::exit::{CommandError, ResultExt, cannot_be};

const FORM: &str = "a hash has the form D1:BYTES:HASH, with 64 hexadecimal digits, as `bank audit` prints it";

/// The length and the running hash of a shard's journal, written as `D1:4711:` followed by 64
/// hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct AuditProof {
    pub shard: ShardId,
    pub anchor: Anchor,
}

impl fmt::Display for AuditProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.shard, self.anchor.position, HEXLOWER.encode(&self.anchor.hash))
    }
}

impl AuditProof {
    /// Returns the proofs in an argument of `--since`, which is either the path of a file or a text
    /// with proofs.
    pub(super) fn read(argument: &str) -> Result<Vec<AuditProof>, CommandError> {
        let path = Path::new(argument);
        let found = match path.exists() || proof_words(argument).next().is_none() {
            true => AuditProof::find(&String::from_utf8_lossy(
                &whole::read(path, whole::AUDIT_REPORTS).or_usage(cannot_be("read", path))?,
            )),
            false => AuditProof::find(argument),
        };
        found.map_err(|e| e.about(format_args!("--since {argument}")))
    }

    /// Returns the proofs in any text, such as the complete output of an audit. A malformed proof
    /// is an error, because skipping it would make the audit prove less than the user expects.
    pub(super) fn find(text: &str) -> Result<Vec<AuditProof>, CommandError> {
        let parse = |word| {
            AuditProof::parse(word)
                .ok_or_else(|| CommandError::usage(format!("{word} is not a valid hash; {FORM}")))
        };
        let proofs: Vec<AuditProof> = proof_words(text).map(parse).collect::<Result<_, _>>()?;
        if proofs.is_empty() {
            Err(CommandError::usage(format!("there is no hash; {FORM}")))
        } else {
            Ok(proofs)
        }
    }

    fn parse(word: &str) -> Option<AuditProof> {
        let [shard, position, hex] = word.get(1..)?.split(':').collect::<Vec<_>>()[..] else { return None };
        let hash = HEXLOWER_PERMISSIVE.decode(hex.as_bytes()).ok()?.try_into().ok()?;
        Some(AuditProof {
            shard: ShardId(digits(shard)?),
            anchor: Anchor { position: digits(position)?, hash },
        })
    }
}

/// Returns the words of `text` that begin like a proof.
fn proof_words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != ':').filter(|word| {
        let parts = word.strip_prefix(['D', 'd']).and_then(|rest| rest.split_once(':'));
        parts.is_some_and(|(shard, rest)| digits::<u64>(shard).is_some() && !rest.is_empty())
    })
}
