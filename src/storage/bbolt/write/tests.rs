//! Tests of the bbolt writer, with an independent reader that follows the pages.

use std::collections::BTreeMap;
use std::convert::Infallible;

use super::*;

type Pairs = BTreeMap<Vec<u8>, Vec<u8>>;

fn write(buckets: &[(&'static str, Pairs)]) -> Vec<u8> {
    let fill = |pages, out: &mut dyn FnMut(&[u8])| {
        let mut out = Writer::begin(pages, |bytes: &[u8]| {
            out(bytes);
            Ok::<(), Infallible>(())
        })?;
        for (name, pairs) in buckets {
            let bytes = |bytes: &Vec<u8>| Bytes::copy_from_slice(bytes);
            let pairs = pairs.iter().map(|(key, value)| (bytes(key), bytes(value)));
            out.bucket(name, pairs.map(Ok::<_, Infallible>))?;
        }
        out.finish()
    };
    let Ok(pages) = fill(0, &mut |_| {});
    let mut file = Vec::new();
    assert_eq!(fill(pages, &mut |bytes| file.extend_from_slice(bytes)), Ok(pages));
    assert_eq!(file.len() as u64, pages * PAGE_BYTES as u64);
    file
}

/// Reads a bbolt file, and counts how often each page is referenced.
struct Reader<'a> {
    file: &'a [u8],
    visited: Vec<u32>,
}

fn array<const N: usize>(bytes: &[u8], at: usize) -> &[u8; N] {
    bytes[at..].first_chunk().unwrap()
}

impl Reader<'_> {
    fn page(&mut self, id: u64) -> (Header, &[u8]) {
        let at = id as usize * PAGE_BYTES;
        let header = Header::decode(array(self.file, at)).unwrap();
        assert_eq!(header.id, id);
        for page in id..=id + u64::from(header.overflow) {
            self.visited[page as usize] += 1;
        }
        (header, &self.file[at..at + (1 + header.overflow as usize) * PAGE_BYTES])
    }

    /// The number of branches between a page and its first leaf.
    fn height(&self, id: u64) -> usize {
        let at = id as usize * PAGE_BYTES;
        match Header::decode(array(self.file, at)).unwrap().kind {
            Kind::Leaf => 0,
            _ => 1 + self.height(BranchElement::decode(array(self.file, at + HEADER_BYTES)).page),
        }
    }

    /// Returns flags, key and value of all leaf elements below a page. Asserts what bbolt relies
    /// on: keys ascend strictly, and a branch has at least two children, which are equally high,
    /// not empty, and listed by their first keys.
    fn leaves(&mut self, id: u64) -> Vec<(u32, Vec<u8>, Vec<u8>)> {
        let (header, page) = self.page(id);
        let mut all = Vec::new();
        let mut below = Vec::new();
        for number in 0..usize::from(header.elements) {
            let at = HEADER_BYTES + number * ELEMENT_BYTES;
            let slice =
                |from: u32, bytes: u32| page[at + from as usize..][..bytes as usize].to_vec();
            if header.kind == Kind::Leaf {
                let LeafElement { flags, position, key_bytes, value_bytes } =
                    LeafElement::decode(array(page, at));
                let value = slice(position + key_bytes, value_bytes);
                all.push((flags, slice(position, key_bytes), value));
            } else {
                assert_eq!(header.kind, Kind::Branch);
                let element = BranchElement::decode(array(page, at));
                below.push((slice(element.position, element.key_bytes), element.page));
            }
        }
        assert!(header.kind == Kind::Leaf || below.len() >= 2, "branch {id} has too few children");
        for (first, child) in below {
            assert_eq!(self.height(child) + 1, self.height(id));
            let leaves = self.leaves(child);
            assert_eq!(leaves[0].1, first);
            all.extend(leaves);
        }
        assert!(all.is_sorted_by(|one, next| one.1 < next.1), "the keys below page {id} ascend");
        all
    }
}

fn read(file: &[u8]) -> BTreeMap<String, Pairs> {
    let mut reader = Reader { file, visited: vec![0; file.len() / PAGE_BYTES] };
    let metas = [0, 1].map(|id| Meta::decode(&reader.page(id).1[HEADER_BYTES..]).unwrap());
    assert_eq!(metas[1], Meta { transaction: 1, ..metas[0] });
    assert_eq!(metas[0].high_water as usize * PAGE_BYTES, file.len());
    let mut buckets = BTreeMap::new();
    for (flags, name, value) in reader.leaves(metas[0].root.root) {
        assert_eq!(flags, NESTED_BUCKET);
        let Bucket { root, .. } = Bucket::decode(&value).unwrap();
        let pairs = if root == 0 {
            let page = Header::decode(array(&value, Bucket::BYTES)).unwrap();
            assert_eq!((page.kind, page.elements), (Kind::Leaf, 0));
            Vec::new()
        } else {
            reader.leaves(root)
        };
        assert!(pairs.iter().all(|(flags, ..)| *flags == 0));
        let pairs = pairs.into_iter().map(|(_, key, value)| (key, value)).collect();
        buckets.insert(String::from_utf8(name).unwrap(), pairs);
    }
    assert!(reader.visited.iter().all(|times| *times == 1), "every page is part of one thing");
    buckets
}

fn check(buckets: &[(&'static str, Pairs)]) {
    let expected = buckets.iter().map(|(name, pairs)| ((*name).to_owned(), pairs.clone()));
    assert_eq!(read(&write(buckets)), expected.collect());
}

#[test]
fn buckets_without_pairs_are_there() {
    check(&[]);
    check(&[("b", Pairs::new()), ("a", Pairs::new())]);
    assert_eq!(write(&[("a", Pairs::new())]).len(), 3 * PAGE_BYTES);
}

#[test]
fn values_at_the_edge_of_a_page_and_far_beyond_it_are_whole() {
    let edge = PAGE_BYTES - HEADER_BYTES - ELEMENT_BYTES - 1;
    let lengths = [0, 1, edge - 1, edge, edge + 1, PAGE_BYTES, 3 * PAGE_BYTES - 33, 3 << 19, 7];
    let pairs = lengths.iter().enumerate();
    let pairs = pairs.map(|(key, length)| (vec![key as u8], vec![key as u8; *length]));
    check(&[("key", pairs.collect())]);
    for length in lengths {
        check(&[("key", Pairs::from([(vec![1], vec![9; length])]))]);
    }
}

/// Tests a deep bbolt tree, made with keys so long that two fill a branch page.
#[test]
fn long_keys_lead_to_their_values() {
    let long = |number: u16| [&number.to_be_bytes()[..], &[7; 32 << 10]].concat();
    check(&[("authUsers", (0..40).map(|number| (long(number), vec![1])).collect())]);
}

#[test]
fn what_is_written_is_read_back_whatever_it_is() {
    let mut rng = fastrand::Rng::with_seed(1);
    let mut below = |end: u64| rng.u64(..end);
    for _ in 0..60 {
        let mut buckets = Vec::new();
        for name in ["key", "lease", "auth", "meta"] {
            let mut pairs = Pairs::new();
            let count = below(3000);
            let longest = [3, 40, 300, 9000][below(4) as usize];
            for _ in 0..count.min(2_000_000 / longest) {
                let key = below(1 << 30).to_be_bytes()[below(7) as usize..].to_vec();
                pairs.insert(key, vec![below(256) as u8; below(longest) as usize]);
            }
            buckets.push((name, pairs));
        }
        check(&buckets);
    }
}

/// Every count is tried, because a level is exactly full at only a few. The key lengths are those of
/// etcd's buckets: lease IDs, revisions, and names, of which the long ones make trees of many levels.
#[test]
fn bbolts_invariants_hold_for_every_count_and_size() {
    let mut rng = fastrand::Rng::with_seed(3);
    for (name, keys, max_count) in [
        ("lease", 8..=8, 175),
        ("key", 17..=18, 250),
        ("members", 2..=16, 175),
        ("authUsers", 900..=900, 70),
        ("authUsers", 2..=3000, 70),
        ("authRoles", MAX_KEY_BYTES..=MAX_KEY_BYTES, 20),
    ] {
        for fills_a_leaf in [true, false] {
            let mut pairs = Pairs::new();
            for number in 0..max_count {
                let mut key = u16::to_be_bytes(number).to_vec();
                key.resize(rng.usize(keys.clone()), 7);
                let used = HEADER_BYTES + ELEMENT_BYTES + key.len();
                let rest = used.next_multiple_of(PAGE_BYTES) - used;
                pairs.insert(key, vec![9; if fills_a_leaf { rest } else { rng.usize(..6000) }]);
                check(&[(name, pairs.clone())]);
            }
        }
    }
}

fn records(lengths: impl Iterator<Item = usize>) -> Pairs {
    let record = |(number, length)| (u128::to_be_bytes(number).to_vec(), vec![7; length]);
    (0..).zip(lengths).map(record).collect()
}

#[test]
fn a_bucket_stays_within_its_bound_and_close_to_it() {
    let mut rng = fastrand::Rng::with_seed(2);
    let equal = [0, 1, 300, 1300, 2048, 3900, 3937, 4048, 4049, 5000, 70_000, 200_000];
    let equal = equal.map(|length| length..length + 1);
    for lengths in equal.into_iter().chain([0..200, 0..5000, 2000..2100, 0..300_000]) {
        for count in [0, 1, 2, 3, 50, 128, 2_000_000 / (lengths.end + 100)] {
            let pairs = records((0..count).map(|_| rng.usize(lengths.clone())));
            let bytes = pairs.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
            let bound = max_pages(count as u64, bytes as u64, 16) as usize;
            // Two meta pages and the root page are not the bucket's.
            let pages = write(&[("key", pairs)]).len() / PAGE_BYTES - 3;
            assert!(pages <= bound, "{count} of {lengths:?}: {pages} pages, bound {bound}");
            let needed = (bytes + count * ELEMENT_BYTES) / PAGE_BYTES;
            assert!(bound <= needed + needed / 20 + 4, "{count} of {lengths:?}: {bound}");
        }
    }
}

#[test]
fn pages_that_are_left_over_are_zeros_before_the_root() {
    let pairs = records(std::iter::repeat_n(2048, 100));
    let exact = write(&[("key", pairs.clone())]);
    let pages = (exact.len() / PAGE_BYTES + 5) as u64;
    let mut file = Vec::new();
    let Ok(mut out) = Writer::begin(pages, |bytes: &[u8]| {
        file.extend_from_slice(bytes);
        Ok::<(), Infallible>(())
    });
    let pair =
        |(key, value): (Vec<u8>, Vec<u8>)| Ok::<Pair, Infallible>((key.into(), value.into()));
    let Ok(()) = out.bucket("key", pairs.into_iter().map(pair));
    assert_eq!(out.finish(), Ok(pages));
    let end = exact.len() - PAGE_BYTES;
    assert!(file[2 * PAGE_BYTES..end] == exact[2 * PAGE_BYTES..end]);
    assert!(file[end..][..5 * PAGE_BYTES].iter().all(|byte| *byte == 0));
    let mut reader = Reader { file: &file, visited: vec![0; pages as usize] };
    let meta = Meta::decode(&reader.page(1).1[HEADER_BYTES..]).unwrap();
    assert_eq!((meta.high_water, file.len() as u64), (pages, pages * PAGE_BYTES as u64));
    assert_eq!(reader.leaves(meta.root.root)[0].1, b"key");
}
