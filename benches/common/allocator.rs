//! Gives the servers in a benchmark's process the allocator that they have in `bank`.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
