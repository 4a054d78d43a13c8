//! Hints for the processor's cache.

#[cfg(target_arch = "x86_64")]
use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};

pub(crate) const CACHE_LINE: usize = 64;

/// Requests a value for the cache without waiting for it.
#[inline]
pub(crate) fn prefetch<T: Copy>(value: &T) {
    // SAFETY: a prefetch has no effect that a program can observe, and every x86-64 processor
    // supports it.
    #[cfg(target_arch = "x86_64")]
    unsafe {
        _mm_prefetch::<_MM_HINT_T0>(std::ptr::from_ref(value).cast());
    }
    // Other processors read the value. Out-of-order execution hides most of that wait.
    #[cfg(not(target_arch = "x86_64"))]
    std::hint::black_box(*value);
}
