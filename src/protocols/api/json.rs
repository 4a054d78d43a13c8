//! Parses the body of a request.
//!
//! `serde_json::Value` would keep only the last of two fields with the same name, so a proxy and
//! the bank could see different amounts. [`JsonValue`] keeps both, and borrows its strings from the
//! body.

use std::borrow::Cow;
use std::cell::Cell;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use crate::protocols::api::problem::Problem;

const MAX_DEPTH: usize = 8;
/// The maximum number of values in a body, including field names. The largest transaction has about
/// 7000.
pub(super) const MAX_VALUES: usize = 16_384;
/// The maximum number of values in the body of a batch. A plain transfer takes 16 of them.
pub(super) const MAX_BATCH_VALUES: usize = 8 * MAX_VALUES;
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

pub(super) type Member<'a> = (Cow<'a, str>, JsonValue<'a>);

pub(super) enum JsonValue<'a> {
    Null,
    Bool(bool),
    Integer(i128),
    /// A number with a decimal point or an exponent, or one that exceeds 64 bits. It may have been
    /// rounded.
    Inexact,
    Text(Cow<'a, str>),
    List(Vec<JsonValue<'a>>),
    Object(Vec<Member<'a>>),
}

/// Parses a JSON object. An empty body is treated as an empty object.
pub(super) fn parse_object(body: &[u8], max_values: usize) -> Result<Vec<Member<'_>>, Problem> {
    let body = body.trim_prefix(BYTE_ORDER_MARK);
    if body.trim_ascii().is_empty() {
        return Ok(Vec::new());
    }
    // Validating the whole body is faster than validating each string. If that fails, the parser
    // finds the position of the first error.
    let parsed = match str::from_utf8(body) {
        Ok(text) => parse_value(serde_json::Deserializer::from_str(text), max_values),
        Err(_) => parse_value(serde_json::Deserializer::from_slice(body), max_values),
    };
    match parsed {
        Ok(JsonValue::Object(members)) => Ok(members),
        Ok(_) => Err(Problem::malformed("the body is not an object; put its fields between { and }")),
        Err(e) => {
            Err(Problem::malformed(format!("the body cannot be read: {e}; send one JSON object in UTF-8")))
        }
    }
}

/// Parses one value, after which the input must end.
fn parse_value<'de>(
    mut parser: serde_json::Deserializer<impl serde_json::de::Read<'de>>,
    max_values: usize,
) -> serde_json::Result<JsonValue<'de>> {
    let value = Builder { depth: 0, values: &Cell::new(0), max_values }.deserialize(&mut parser)?;
    parser.end()?;
    Ok(value)
}

/// Builds one value, and enforces [`MAX_DEPTH`] and the number of values.
#[derive(Clone, Copy)]
struct Builder<'a> {
    depth: usize,
    values: &'a Cell<usize>,
    max_values: usize,
}

impl<'de> DeserializeSeed<'de> for Builder<'_> {
    type Value = JsonValue<'de>;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<JsonValue<'de>, D::Error> {
        self.values.update(|values| values + 1);
        if self.depth == MAX_DEPTH || self.values.get() > self.max_values {
            return Err(Error::custom(format!(
                "more than {MAX_DEPTH} levels or {} names and values",
                self.max_values
            )));
        }
        parser.deserialize_any(Builder { depth: self.depth + 1, ..self })
    }
}

impl<'de> Visitor<'de> for Builder<'_> {
    type Value = JsonValue<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<JsonValue<'de>, E> {
        Ok(JsonValue::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<JsonValue<'de>, E> {
        Ok(JsonValue::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<JsonValue<'de>, E> {
        Ok(JsonValue::Integer(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<JsonValue<'de>, E> {
        Ok(JsonValue::Integer(value.into()))
    }

    fn visit_f64<E>(self, _: f64) -> Result<JsonValue<'de>, E> {
        Ok(JsonValue::Inexact)
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<JsonValue<'de>, E> {
        Ok(JsonValue::Text(text.into()))
    }

    fn visit_str<E>(self, text: &str) -> Result<JsonValue<'de>, E> {
        Ok(JsonValue::Text(text.to_owned().into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<JsonValue<'de>, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element_seed(self)? {
            items.push(item);
        }
        Ok(JsonValue::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<JsonValue<'de>, A::Error> {
        let mut members = Vec::new();
        while let Some((JsonValue::Text(name), value)) = object.next_entry_seed(self, self)? {
            members.push((name, value));
        }
        Ok(JsonValue::Object(members))
    }
}
