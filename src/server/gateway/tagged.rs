//! The requests in progress, by the tags under which the coordinator knows them.
//!
//! A tag names the place of its request, so nothing is hashed, and consecutive requests lie side by
//! side in memory. It also has a serial number, because a late second answer must not find the next
//! request at that place.

const PLACE_BITS: u32 = 26;

pub(super) struct Tagged<T> {
    places: Vec<Option<(u64, T)>>,
    free: Vec<usize>,
    serial: u64,
}

impl<T> Tagged<T> {
    pub(super) fn new() -> Tagged<T> {
        Tagged { places: Vec::new(), free: Vec::new(), serial: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.places.len() - self.free.len()
    }

    /// Adds a request, and returns its tag.
    pub(super) fn insert(&mut self, request: T) -> u64 {
        let place = self.free.pop().unwrap_or_else(|| {
            self.places.push(None);
            self.places.len() - 1
        });
        assert!(place < 1 << PLACE_BITS, "B3: the limits on requests in progress keep their tags apart");
        self.serial += 1;
        self.places[place].insert((self.serial << PLACE_BITS | place as u64, request)).0
    }

    pub(super) fn remove(&mut self, tag: u64) -> Option<T> {
        let place = tag as usize % (1 << PLACE_BITS);
        let (_, request) = self.places.get_mut(place)?.take_if(|(other, _)| *other == tag)?;
        self.free.push(place);
        Some(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_tag_does_not_find_the_next_request_at_its_place() {
        let mut tagged = Tagged::new();
        let old = tagged.insert('a');
        assert_eq!(tagged.remove(old), Some('a'));
        let new = tagged.insert('b');
        assert_eq!((tagged.remove(old), tagged.len(), tagged.remove(new)), (None, 1, Some('b')));
    }
}
