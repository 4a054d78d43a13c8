//! Checks the output of `bank run --json` against its schema.

use std::sync::LazyLock;

use serde_json::Value;

/// The ways in which the object of a set breaks the schema.
pub fn errors(object: &Value) -> Vec<String> {
    static SCHEMA: LazyLock<jsonschema::Validator> = LazyLock::new(|| {
        let text = include_str!("../../data/run-output.schema.json");
        jsonschema::validator_for(&serde_json::from_str(text).expect("JSON")).expect("a schema")
    });
    SCHEMA.iter_errors(object).map(|e| e.to_string()).collect()
}
