//! Reads the fields of a JSON object, and the parameters of a URL. Nothing is ignored: an unknown
//! name is an error, and so is a duplicate one, except in [`RequestFields::repeated`]. Each error
//! says which field or parameter is wrong.

use std::borrow::Cow;
use std::fmt::{Display, NumBuffer};
use std::ops::RangeInclusive;
use std::str::FromStr;

use percent_encoding::percent_decode_str;
use smallvec::SmallVec;

use crate::base::types::digits;
use crate::ledger::grammar::word::show;
use crate::ledger::{Metadata, Moment};
use crate::protocols::api::json::{JsonValue, Member};
use crate::protocols::api::problem::Problem;

/// The field with the metadata of a write. In a URL, each pair is a parameter `metadata[NAME]`.
const METADATA: &str = "metadata";

/// Returns the name in a parameter `metadata[NAME]`.
fn name_in_brackets(parameter: &str) -> Option<&str> {
    parameter.strip_prefix(METADATA)?.strip_prefix('[')?.strip_suffix(']')
}

/// The part of a request that contains the fields.
#[derive(Clone, Copy)]
pub(super) enum FieldSource {
    Query,
    Body,
    /// An object in a list of the body: the name of the list, and the index in it.
    Item(&'static str, usize),
}

pub(super) struct RequestFields<'a> {
    source: FieldSource,
    members: &'a [Member<'a>],
}

impl<'a> RequestFields<'a> {
    /// Wraps `members`, after checking that each of their names is in one of the `known` lists.
    pub(super) fn new(
        source: FieldSource,
        members: &'a [Member<'a>],
        known: &[&[&str]],
    ) -> Result<RequestFields<'a>, Problem> {
        let fields = RequestFields { source, members };
        let is_known = |name: &str| {
            let is_pair = matches!(source, FieldSource::Query) && name_in_brackets(name).is_some();
            known.iter().any(|names| names.contains(if is_pair { &METADATA } else { &name }))
        };
        let Some((name, _)) = members.iter().find(|(name, _)| !is_known(name)) else { return Ok(fields) };
        let known = known.concat().join(", ");
        let remedy =
            if known.is_empty() { "this request takes none".into() } else { format!("choose from {known}") };
        Err(fields.invalid(&show(name.as_bytes()), format!("it is unknown; {remedy}")))
    }

    /// Returns the error that says why the field `name` is invalid.
    pub(super) fn invalid(&self, name: &str, why: impl Display) -> Problem {
        Problem::malformed(format!("{}: {why}", self.label_of(name)))
    }

    /// Returns the label of a field in error messages, such as `field transfers[0].amount`.
    pub(super) fn label_of(&self, name: &str) -> String {
        match self.source {
            FieldSource::Query => format!("parameter {name}"),
            FieldSource::Body => format!("field {name}"),
            FieldSource::Item(list, index) => format!("field {list}[{index}].{name}"),
        }
    }

    /// Reads a mandatory field. `read` is one of the methods below, such as
    /// [`RequestFields::text`].
    pub(super) fn require<T>(
        &self,
        name: &str,
        read: impl FnOnce(&Self, &str) -> Result<Option<T>, Problem>,
    ) -> Result<T, Problem> {
        read(self, name)?.ok_or_else(|| self.invalid(name, "it is missing; add it"))
    }

    fn values(&self, name: &str) -> impl Iterator<Item = &'a JsonValue<'a>> {
        self.members.iter().filter(move |(member, _)| member == name).map(|(_, value)| value)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.values(name).next().is_some()
    }

    fn value(&self, name: &str) -> Result<Option<&'a JsonValue<'a>>, Problem> {
        let mut values = self.values(name);
        match (values.next(), values.next()) {
            (value, None) => Ok(value),
            _ => Err(self.invalid(name, "it comes twice; give it once")),
        }
    }

    fn parse<T: FromStr<Err: Display>>(&self, name: &str, text: &str) -> Result<T, Problem> {
        text.parse().map_err(|why| self.invalid(name, why))
    }

    /// Reads a string. Null is treated as absent, because many serializers write it for an unset
    /// string.
    pub(super) fn text(&self, name: &str) -> Result<Option<&'a str>, Problem> {
        match self.value(name)? {
            None | Some(JsonValue::Null) => Ok(None),
            Some(JsonValue::Text(text)) => Ok(Some(text)),
            Some(_) => Err(self.invalid(name, "it must be a string; put it in quotes")),
        }
    }

    /// Reads a string and parses it, for example as an account.
    pub(super) fn get<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, Problem> {
        self.text(name)?.map(|text| self.parse(name, text)).transpose()
    }

    /// Reads all values of a parameter that may occur several times.
    pub(super) fn repeated<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Vec<T>, Problem> {
        let texts = self
            .values(name)
            .filter_map(|value| if let JsonValue::Text(text) = value { Some(text) } else { None });
        texts.map(|text| self.parse(name, text)).collect()
    }

    /// Reads a number that is written as a string or as an integer. Null is an error, because
    /// JavaScript writes it for the result of a failed calculation.
    pub(super) fn number<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, Problem> {
        match self.value(name)? {
            None => Ok(None),
            Some(JsonValue::Text(text)) => self.parse(name, text).map(Some),
            Some(JsonValue::Integer(number)) => {
                self.parse(name, number.format_into(&mut NumBuffer::new())).map(Some)
            }
            Some(_) => Err(self.invalid(
                name,
                r#"it must be a whole number within 64 bits; write "1050" for an amount of 10.50"#,
            )),
        }
    }

    /// Reads an integer that must lie in `range`. The error message mentions `unit`.
    pub(super) fn within(
        &self,
        name: &str,
        range: RangeInclusive<u64>,
        unit: &str,
    ) -> Result<Option<u64>, Problem> {
        let Some(text) = self.number::<String>(name)? else { return Ok(None) };
        match digits(&text) {
            Some(number) if range.contains(&number) => Ok(Some(number)),
            _ => Err(self.invalid(
                name,
                format!("write {} to {} {unit}, not '{}'", range.start(), range.end(), show(text.as_bytes())),
            )),
        }
    }

    /// Reads a boolean. An absent or null one is `false`.
    pub(super) fn flag(&self, name: &str) -> Result<bool, Problem> {
        match self.value(name)? {
            None | Some(JsonValue::Null) => Ok(false),
            Some(JsonValue::Bool(is_set)) => Ok(*is_set),
            Some(_) => Err(self.invalid(name, "it must be true or false, without quotes")),
        }
    }

    /// Reads a word that must be one of `choices`, in any letter case.
    pub(super) fn choice<T: Copy + Display>(&self, name: &str, choices: &[T]) -> Result<Option<T>, Problem> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        let words: Vec<String> = choices.iter().map(T::to_string).collect();
        match words.iter().position(|word| word.eq_ignore_ascii_case(text)) {
            Some(index) => Ok(Some(choices[index])),
            None => {
                Err(self
                    .invalid(name, format!("write {}, not '{}'", words.join(" or "), show(text.as_bytes()))))
            }
        }
    }

    /// Reads a time. The plus sign of `+01:00` arrives as a space unless it was percent-encoded, so
    /// a space is accepted in its place.
    pub(super) fn time(&self, name: &str) -> Result<Option<Moment>, Problem> {
        let halves = self.text(name)?.and_then(|text| text.rsplit_once(' '));
        let repaired = halves.and_then(|(time, zone)| format!("{time}+{zone}").parse().ok());
        if repaired.is_some() { Ok(repaired) } else { self.get(name) }
    }

    /// Reads the metadata of a body. A name with the value null is removed if this `is_edit`, and
    /// is otherwise treated as absent.
    pub(super) fn metadata(&self, is_edit: bool) -> Result<Metadata, Problem> {
        let members = match self.value(METADATA)? {
            None | Some(JsonValue::Null) => return Ok(Metadata::default()),
            Some(JsonValue::Object(members)) => members,
            Some(_) => {
                return Err(self.invalid(METADATA, r#"it must be an object, such as {"invoice": "903"}"#));
            }
        };

        let mut list = Vec::with_capacity(members.len());
        for (name, value) in members {
            match value {
                JsonValue::Text(text) => list.push((&**name, Some(&**text))),
                JsonValue::Null if is_edit => list.push((name, None)),
                JsonValue::Null => {}
                _ => {
                    let field = format!("{METADATA}.{}", show(name.as_bytes()));
                    return Err(self.invalid(&field, "it must be a string; put it in quotes"));
                }
            }
        }
        Metadata::from_list(list).map_err(|why| self.invalid(METADATA, why))
    }

    /// Reads the pairs that a URL searches for.
    pub(super) fn pairs(&self) -> Result<Metadata, Problem> {
        if self.has(METADATA) {
            return Err(self.invalid(METADATA, "it needs a name; write metadata[invoice]=903"));
        }

        let pairs = self.members.iter().filter_map(|(parameter, value)| match value {
            JsonValue::Text(text) => Some((name_in_brackets(parameter)?, Some(&**text))),
            _ => None,
        });
        Metadata::from_list(pairs).map_err(|why| self.invalid(METADATA, why))
    }

    /// Reads the members of an object. An absent or null object has none.
    pub(super) fn members(&self, name: &str) -> Result<&'a [Member<'a>], Problem> {
        match self.value(name)? {
            None | Some(JsonValue::Null) => Ok(&[]),
            Some(JsonValue::Object(members)) => Ok(members),
            Some(_) => Err(self.invalid(name, "it must be an object; put its fields between { and }")),
        }
    }

    /// Reads a list of objects, whose fields must have `known` names. An absent or null list is
    /// empty.
    pub(super) fn objects(
        &self,
        name: &'static str,
        known: &[&str],
    ) -> Result<SmallVec<RequestFields<'a>, 2>, Problem> {
        let wrong = || self.invalid(name, format!("it must be a list of objects with {}", known.join(", ")));
        let items = match self.value(name)? {
            None | Some(JsonValue::Null) => &[][..],
            Some(JsonValue::List(items)) => items,
            Some(_) => return Err(wrong()),
        };
        let mut objects = SmallVec::new();
        for (index, item) in items.iter().enumerate() {
            let JsonValue::Object(members) = item else { return Err(wrong()) };
            objects.push(RequestFields::new(FieldSource::Item(name, index), members, &[known])?);
        }
        Ok(objects)
    }
}

/// Decodes the parameters of a URL.
pub(super) fn parse_query(query: &str) -> Result<Vec<Member<'static>>, Problem> {
    let decode = |text: &str| percent_decode(&text.replace('+', " ")).map(Cow::Owned);
    let pairs = query
        .split('&')
        .filter(|pair| !pair.is_empty())
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(|(name, value)| Ok((decode(name)?, JsonValue::Text(decode(value)?)))).collect()
}

/// Decodes a part of a URL. A stray `%` is an error, because guessing its meaning could select the
/// wrong account.
pub(super) fn percent_decode(text: &str) -> Result<String, Problem> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    let is_well_formed = text.split('%').skip(1).all(is_escape);

    let decoded = percent_decode_str(text).decode_utf8().ok().filter(|_| is_well_formed);
    decoded.map(Cow::into_owned).ok_or_else(|| {
        Problem::malformed(format!(
            "'{}' in the URL is not percent-encoded UTF-8; write % itself as %25",
            show(text.as_bytes())
        ))
    })
}
