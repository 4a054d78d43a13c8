//! The layouts of messages on the wire, which are frozen once they are released.
//!
//! Bincode encodes a variant by its position and a field by its order, so a released enum can only
//! grow at its end. Whenever a release needed more fields, it added a second version of the old
//! variant, or hid the new value where older releases ignore it. The enums in this folder keep that
//! history.
//!
//! The rest of the program has *working types* with one variant for each idea. This folder
//! implements `Serialize` and `Deserialize` for them by way of the frozen layouts, so a message is
//! converted where it enters or leaves a socket. A message takes the oldest layout that holds it,
//! except for the request for a transaction's status and its response, whose second layouts every
//! supported release knows.
//!
//! Types inside the messages that have never changed derive their layouts. `tests/frames` has
//! messages that the releases 0.3.0 and 0.4.0 have encoded, and the tests check all types against
//! them.

mod admin;
mod calls;
mod labels;
mod peers;
mod requests;
#[cfg(test)]
mod tests;

pub(crate) use admin::report_for;

/// Implements `Serialize` and `Deserialize` for a working type, given the conversions to and from
/// its frozen layout.
macro_rules! encode_as {
    ($working:ty => $frozen:ident) => {
        impl serde::Serialize for $working {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serde::Serialize::serialize(&$frozen::from(self), serializer)
            }
        }

        impl<'de> serde::Deserialize<'de> for $working {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                <$frozen as serde::Deserialize>::deserialize(deserializer).map(Self::from)
            }
        }
    };
}
use encode_as;
