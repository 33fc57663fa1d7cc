//! A slab with 32-bit keys, which take half the space in the indexes of watchers.

#[derive(Debug)]
pub(super) struct Slab<T>(slab::Slab<T>);

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Self(slab::Slab::new())
    }
}

impl<T> Slab<T> {
    /// Stores a value and returns its slab key; `None` when all 2^32 keys are taken.
    pub(super) fn insert(&mut self, value: T) -> Option<u32> {
        let number = u32::try_from(self.0.vacant_key()).ok()?;
        self.0.insert(value);
        Some(number)
    }

    pub(super) fn get(&self, number: u32) -> Option<&T> {
        self.0.get(number as usize)
    }

    pub(super) fn get_mut(&mut self, number: u32) -> Option<&mut T> {
        self.0.get_mut(number as usize)
    }

    pub(super) fn remove(&mut self, number: u32) -> Option<T> {
        self.0.try_remove(number as usize)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|(_, value)| value)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (u32, &mut T)> {
        self.0.iter_mut().map(|(number, value)| (number as u32, value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn freed_numbers_are_used_again() {
        let mut slots = Slab::default();
        assert_eq!((slots.insert('a'), slots.insert('b')), (Some(0), Some(1)));
        assert_eq!((slots.remove(0), slots.remove(0)), (Some('a'), None));
        assert_eq!((slots.insert('c'), slots.len()), (Some(0), 2));
        assert_eq!((slots.get(0), slots.get(7)), (Some(&'c'), None));
        assert_eq!(slots.iter_mut().map(|(number, _)| number).collect::<Vec<_>>(), [0, 1]);
    }
}
