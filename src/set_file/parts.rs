//! Decides which columns hold the sender, the receiver and the amount.
//!
//! Their whole names decide. If a part has no such name, its position does, but only if exactly
//! three columns may hold a part, and no name speaks against the usual order. Any other header is
//! refused, because a wrong guess would move money backwards, or between other accounts.

use super::cell::excerpt;
use super::names::{Part, Role, mentioned_parts, mentions, role_of};
use super::{RowMistake, invalid};

/// Returns the indexes of the sender, the receiver and the amount among the `names` of a header.
/// `has_numbers` tells whether a column holds accounts or amounts.
pub(super) fn find(names: &[String], has_numbers: &dyn Fn(usize) -> bool) -> Result<[usize; 3], RowMistake> {
    let [sender, receiver, amount] = Part::ALL.map(|part| named_column(names, part, has_numbers));
    let named = [sender?, receiver?, amount?];
    if let [Some(sender), Some(receiver), Some(amount)] = named {
        return Ok([sender, receiver, amount]);
    }

    let may_be_part = |at: &usize| named.contains(&Some(*at)) || has_numbers(*at) && is_open(names, *at);
    let candidates = Vec::from_iter((0..names.len()).filter(may_be_part));
    let Ok(columns) = <[usize; 3]>::try_from(&candidates[..]) else {
        let missing = Part::ALL.into_iter().zip(named).find(|(_, column)| column.is_none());
        let missing = missing.expect("a part has no name").0.word();
        let others = (0..names.len()).filter(|at| has_numbers(*at) && !named.contains(&Some(*at)));
        return Err(doubt(format!("no column is named for the {missing}{}", unclear_columns(names, others))));
    };

    check_usual_order(columns.map(|at| names[at].as_str()))?;
    Ok(columns)
}

/// Refuses three names, unless they may stand for the sender, the receiver and the amount in that
/// order.
pub(super) fn check_usual_order(names: [&str; 3]) -> Result<(), RowMistake> {
    for (name, part) in names.into_iter().zip(Part::ALL) {
        // `amount to pay` leaves no doubt about who pays.
        if part == Part::Amount && mentions(name, Role::Part(part)) {
            continue;
        }
        if let Some(other) = mentioned_parts(name).find(|other| *other != part) {
            return Err(doubt(format!(
                "the column {} suggests the {}, but is in the place of the {}",
                excerpt(name),
                other.word(),
                part.word()
            )));
        }
    }
    Ok(())
}

/// Returns the column that is named for `part`. Among several, it is the only one with numbers.
fn named_column(
    names: &[String],
    part: Part,
    has_numbers: &dyn Fn(usize) -> bool,
) -> Result<Option<usize>, RowMistake> {
    let named = Vec::from_iter((0..names.len()).filter(|at| role_of(&names[*at]) == Some(Role::Part(part))));
    let filled = Vec::from_iter(named.iter().copied().filter(|at| has_numbers(*at)));
    match (&named[..], &filled[..]) {
        ([], _) => Ok(None),
        ([only], _) | (_, [only]) => Ok(Some(*only)),
        (_, [one, other, ..]) | ([one, other, ..], []) => {
            let [one, other] = [one, other].map(|at| excerpt(&names[*at]));
            Err(doubt(format!("the columns {one} and {other} are both named for the {}", part.word())))
        }
    }
}

/// Whether the name of a column leaves open that it holds a part of a transfer.
fn is_open(names: &[String], at: usize) -> bool {
    let name = &names[at];
    let is_index = at == 0 && name.is_empty();
    !is_index && role_of(name).is_none() && !mentions(name, Role::Set) && !mentions(name, Role::Remark)
}

/// Names the first few of these columns, as the end of a sentence.
fn unclear_columns(names: &[String], columns: impl Iterator<Item = usize>) -> String {
    const MOST: usize = 8;
    let shown = Vec::from_iter(columns.take(MOST).map(|at| excerpt(&names[at])));
    match shown.is_empty() {
        true => String::new(),
        false => format!(", and the order of {} does not settle that", shown.join(", ")),
    }
}

fn doubt(what: String) -> RowMistake {
    invalid(what, "a header that has the names sender, receiver and amount once each; a title begins with #")
}
