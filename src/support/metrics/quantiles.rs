//! Exact medians and quantiles of a list of samples.

/// Returns the sample at `share`, from 0 to 1, of the sorted list, or `None` if there is no sample.
/// A position between two samples gives the lower one.
///
/// # Panics
///
/// Two samples cannot be compared, because one is NaN.
pub fn quantile<T: PartialOrd>(samples: impl IntoIterator<Item = T>, share: f64) -> Option<T> {
    let mut sorted: Vec<T> = samples.into_iter().collect();
    sorted.sort_unstable_by(|a, b| a.partial_cmp(b).expect("no sample is NaN"));
    let last = sorted.len().checked_sub(1)?;
    sorted.into_iter().nth((last as f64 * share) as usize)
}

/// Returns the middle sample, or the lower one of the two in the middle.
pub fn median<T: PartialOrd>(samples: impl IntoIterator<Item = T>) -> Option<T> {
    quantile(samples, 0.5)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_between_two_samples_gives_the_lower_one() {
        assert_eq!([0.0, 0.5, 0.99, 1.0].map(|share| quantile([4, 1, 3, 2], share)), [1, 2, 3, 4].map(Some));
        assert_eq!(median([3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median::<u64>([]), None);
    }
}
