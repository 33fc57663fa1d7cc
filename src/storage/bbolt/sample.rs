//! A small bbolt file with every kind of page, for tests and fuzzing.

use super::page::{
    BranchElement, Bucket, ELEMENT_BYTES, HEADER_BYTES, Header, Kind, LeafElement, Meta,
    NESTED_BUCKET, NO_FREE_LIST,
};

/// Page size of the sample file: the smallest that the reader accepts.
pub(crate) const PAGE: usize = 512;

/// The contents of the sample's bucket `key`; the last value needs an overflow page.
pub(crate) fn pairs() -> Vec<(Vec<u8>, Vec<u8>)> {
    let pair = |number: u8| (vec![b'k', number], vec![number; usize::from(number) * 10]);
    (1..=8).map(pair).chain([(vec![b'z'], vec![7; 700])]).collect()
}

/// Builds a bbolt file: an inline bucket, and the bucket `key` with one branch and two leaf pages.
pub(crate) fn file() -> Vec<u8> {
    let pairs = pairs();
    let (low, high) = pairs.split_at(5);
    let own = |pairs: &[(Vec<u8>, Vec<u8>)]| -> Vec<(u32, Vec<u8>, Vec<u8>)> {
        pairs.iter().map(|(key, value)| (0, key.clone(), value.clone())).collect()
    };
    let inline = leaf(0, &[(0, b"a".to_vec(), b"b".to_vec())]);
    let inline = [&Bucket::default().encode()[..], &inline].concat();
    let bucket = Bucket { root: 3, sequence: 0 }.encode().to_vec();
    let root = leaf(
        2,
        &[(NESTED_BUCKET, b"inline".to_vec(), inline), (NESTED_BUCKET, b"key".to_vec(), bucket)],
    );
    let pages = [
        meta(0),
        meta(1),
        root,
        branch(3, &[(low, 4), (high, 5)]),
        leaf(4, &own(low)),
        leaf(5, &own(high)),
    ];
    pages.into_iter().flat_map(filled).collect()
}

/// Pads a page with zeros to a multiple of the page size.
fn filled(mut page: Vec<u8>) -> Vec<u8> {
    page.resize(page.len().next_multiple_of(PAGE), 0);
    page
}

fn meta(id: u64) -> Vec<u8> {
    let head = Header { id, kind: Kind::Meta, elements: 0, overflow: 0 };
    let meta = Meta {
        page_bytes: PAGE as u32,
        root: Bucket { root: 2, sequence: 0 },
        free_list: NO_FREE_LIST,
        high_water: 7,
        transaction: id + 6,
    };
    [&head.encode()[..], &meta.encode()].concat()
}

fn leaf(id: u64, pairs: &[(u32, Vec<u8>, Vec<u8>)]) -> Vec<u8> {
    let mut table = Vec::new();
    let mut data = Vec::new();
    for (index, (flags, key, value)) in pairs.iter().enumerate() {
        let position = (pairs.len() - index) * ELEMENT_BYTES + data.len();
        let element = LeafElement {
            flags: *flags,
            position: position as u32,
            key_bytes: key.len() as u32,
            value_bytes: value.len() as u32,
        };
        table.extend(element.encode());
        data.extend(key.iter().chain(value));
    }
    page(id, Kind::Leaf, pairs.len(), &[table, data].concat())
}

type Pairs = [(Vec<u8>, Vec<u8>)];

fn branch(id: u64, below: &[(&Pairs, u64)]) -> Vec<u8> {
    let mut table = Vec::new();
    let mut data = Vec::new();
    for (index, (pairs, page)) in below.iter().enumerate() {
        let key = pairs.first().map(|(key, _)| key.clone()).unwrap_or_default();
        let position = (below.len() - index) * ELEMENT_BYTES + data.len();
        let element =
            BranchElement { position: position as u32, key_bytes: key.len() as u32, page: *page };
        table.extend(element.encode());
        data.extend(key);
    }
    page(id, Kind::Branch, below.len(), &[table, data].concat())
}

fn page(id: u64, kind: Kind, elements: usize, body: &[u8]) -> Vec<u8> {
    let overflow = (HEADER_BYTES + body.len()).div_ceil(PAGE) as u32 - 1;
    let head = Header { id, kind, elements: elements as u16, overflow };
    [&head.encode()[..], body].concat()
}
