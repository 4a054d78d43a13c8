//! Patterns that restrict a user to some of the named accounts.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::users::UserError;
use crate::base::glob;
use crate::ledger::{Account, Scope};

/// Named accounts, as a list of patterns such as `customer:42:*, shop/EUR`.
///
/// A pattern has to match the whole name, with its currency. `*` matches any text, and every other
/// character only itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct NamePatterns(Vec<String>);

impl NamePatterns {
    pub(crate) fn all() -> NamePatterns {
        NamePatterns(vec!["*".into()])
    }

    pub(crate) fn contain(&self, name: &[u8]) -> bool {
        str::from_utf8(name).is_ok()
            && self.0.iter().any(|pattern| glob::matches(name, pattern.as_bytes(), None))
    }

    pub(crate) fn scope(&self) -> Scope {
        Scope::of(self.0.clone())
    }
}

/// Whether `pattern` can match some valid account name. `shop` and `*/eur` cannot.
fn can_match(pattern: &str) -> bool {
    let with = |text| Account::check(pattern.replace('*', text).as_bytes()).is_ok();
    ["", "X", "/X", "X/X"].into_iter().any(with)
}

impl FromStr for NamePatterns {
    type Err = UserError;

    fn from_str(text: &str) -> Result<NamePatterns, UserError> {
        let patterns: Vec<&str> = text.split(',').map(str::trim).filter(|part| !part.is_empty()).collect();
        match patterns.iter().find(|pattern| !can_match(pattern)) {
            Some(wrong) => Err(UserError::Names((*wrong).into())),
            None if patterns.is_empty() => Err(UserError::Names(text.into())),
            None => Ok(NamePatterns(patterns.into_iter().map(String::from).collect())),
        }
    }
}

impl TryFrom<String> for NamePatterns {
    type Error = UserError;

    fn try_from(text: String) -> Result<NamePatterns, UserError> {
        text.parse()
    }
}

impl fmt::Display for NamePatterns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(", "))
    }
}

impl From<NamePatterns> for String {
    fn from(names: NamePatterns) -> String {
        names.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names() {
        for (pattern, inside, outside) in [
            ("shop/EUR", &["shop/EUR"][..], &["shop/EUR2", "myshop/EUR", "Shop/EUR"][..]),
            ("customer:42:*", &["customer:42:/EUR", "customer:42:a/b/USD"], &["customer:421:a/EUR"]),
            ("*/EUR", &["a/EUR", "world/EUR"], &["a/EUR/USD", "a/XEUR"]),
            ("a/A*A", &["a/AA", "a/A1A"], &["a/A"]),
            ("*a*b*/EUR", &["ab/EUR", "bäaäbä/EUR"], &["ba/EUR", "a/EUR"]),
            ("*ab*ba*", &["abba/EUR"], &["aba/EUR"]),
            ("[ab]?/**", &["[ab]?/EUR"], &["ax/EUR"]),
            ("a/EUR, b/*", &["a/EUR", "b/USD"], &["a/USD"]),
        ] {
            let names: NamePatterns = pattern.parse().expect(pattern);
            let has = |name: &&str| names.contain(name.as_bytes());
            assert!(inside.iter().all(has) && !outside.iter().any(has), "{pattern}");
        }
    }

    #[test]
    fn a_pattern_that_can_match_no_name_is_a_mistake() {
        assert_eq!(" a b/EUR ,c*, ".parse::<NamePatterns>().map(String::from).as_deref(), Ok("a b/EUR, c*"));
        for wrong in ["", "shop", "*/eur", "*:savings", "/*", "a\n*", "1-1000"] {
            assert_eq!(wrong.parse::<NamePatterns>(), Err(UserError::Names(wrong.into())));
        }
        assert!(format!("{}/EUR*", "x".repeat(124)).parse::<NamePatterns>().is_ok());
    }
}
