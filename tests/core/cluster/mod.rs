//! Clusters of three servers without processes: the production core, log and turn, with everything
//! else under the control of the tests.

mod damage;
mod digests;
mod failures;
mod world;
