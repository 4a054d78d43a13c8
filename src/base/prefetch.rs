//! Prefetch hints for the CPU cache.

pub(crate) const CACHE_LINE: usize = 64;

/// Starts to load the memory at `address` into the cache, without waiting for it.
#[inline]
pub(crate) fn prefetch<T>(address: *const T) {
    // SAFETY: a prefetch of any address has no effect that a program can observe, and every CPU of
    // these architectures supports it.
    unsafe {
        #[cfg(target_arch = "x86_64")]
        std::arch::x86_64::_mm_prefetch::<{ std::arch::x86_64::_MM_HINT_T0 }>(address.cast());
        #[cfg(target_arch = "aarch64")]
        std::arch::asm!("prfm pldl1keep, [{}]", in(reg) address, options(nostack, readonly, preserves_flags));
    }
}

/// Prefetches a value, or its first four cache lines if it is larger.
#[inline]
pub(crate) fn prefetch_all<T: ?Sized>(value: &T) {
    let start = std::ptr::from_ref(value).cast::<u8>();
    let last = size_of_val(value).clamp(1, 4 * CACHE_LINE) - 1;
    for line in 0..last.div_ceil(CACHE_LINE) {
        prefetch(start.wrapping_add(line * CACHE_LINE));
    }
    prefetch(start.wrapping_add(last));
}

/// Prefetches all of `values`.
#[inline]
pub(crate) fn prefetch_slice<T>(values: &[T]) {
    for offset in (0..size_of_val(values)).step_by(CACHE_LINE) {
        prefetch(values.as_ptr().wrapping_byte_add(offset));
    }
}

/// Prefetches the memory that `values` will reach a few additions from now. A store that misses the
/// cache delays all later ones.
#[inline]
pub(crate) fn prefetch_beyond<T>(values: &[T]) {
    prefetch(values.as_ptr_range().end.wrapping_byte_add(3 * CACHE_LINE));
}
