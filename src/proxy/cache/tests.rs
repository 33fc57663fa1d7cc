use super::*;

fn cache_key(token: &'static str, request: &'static str) -> CacheKey {
    (Some(HeaderValue::from_static(token)), request.into())
}

fn miss(cache: &Arc<Cache>, cache_key: &CacheKey, range: &KeyRange) -> Fetch {
    match cache.look_up(cache_key, range.clone()) {
        Lookup::Miss(fetch) => fetch,
        Lookup::Hit(_) | Lookup::Wait(_) => panic!("not a cache miss"),
    }
}

#[test]
fn a_response_is_cached_per_token_until_its_range_is_written() {
    let cache = Cache::new(&Registry::new());
    let one = KeyRange::Single("b".into());
    let span = KeyRange::prefix("b".into());
    let rest = KeyRange::From("a".into());
    let first = cache_key("x", "1");
    let second = cache_key("x", "2");
    let third = cache_key("x", "3");
    for (cache_key, range) in [(&first, &one), (&second, &span), (&third, &rest)] {
        miss(&cache, cache_key, range).complete(&"value".into());
        assert_eq!(cache.fresh(cache_key), Some("value".into()));
    }
    assert_eq!(cache.fresh(&cache_key("y", "1")), None);
    cache.forget(&KeyRange::Single("bb".into()));
    let left = [&first, &second, &third].map(|cache_key| cache.fresh(cache_key).is_some());
    assert_eq!(left, [true, false, false]);
    cache.forget(&KeyRange::Between("a".into(), "c".into()));
    assert_eq!(cache.fresh(&first), None);
    let state = cache.state.lock();
    assert!(state.bytes == 0 && state.single.is_empty() && state.spans.is_empty());
    assert!(state.order.is_empty());
}

#[test]
fn a_response_from_before_a_write_reaches_only_earlier_waiters() {
    let cache = Cache::new(&Registry::new());
    let cache_key = cache_key("x", "1");
    let range = KeyRange::Single("a".into());
    let fetch = miss(&cache, &cache_key, &range);
    let Lookup::Wait(early) = cache.look_up(&cache_key, range.clone()) else {
        panic!("no fetch is in flight")
    };
    cache.forget(&range);
    let later = miss(&cache, &cache_key, &range);
    fetch.complete(&"old".into());
    assert_eq!(*early.borrow(), Some("old".into()));
    assert_eq!(cache.fresh(&cache_key), None);
    drop(later);
    // An abandoned fetch leaves nothing in the cache, so the next lookup of its key is a miss too.
    miss(&cache, &cache_key, &range).complete(&"new".into());
    assert_eq!(cache.last(&cache_key), Some("new".into()));
}

#[test]
fn waiters_share_the_stale_response_while_no_member_responds() {
    let cache = Cache::new(&Registry::new());
    let cache_key = cache_key("x", "1");
    let range = KeyRange::Single("a".into());
    let fetch = miss(&cache, &cache_key, &range);
    let Lookup::Wait(receiver) = cache.look_up(&cache_key, range.clone()) else {
        panic!("no fetch is in flight")
    };
    fetch.serve_stale(&"old".into());
    assert_eq!(*receiver.borrow(), Some("old".into()));
    miss(&cache, &cache_key, &range).complete(&"new".into());
    assert_eq!(cache.fresh(&cache_key), Some("new".into()));
}

#[test]
fn a_stale_response_is_dropped_after_a_refusal_or_an_oversized_one() {
    let cache = Cache::new(&Registry::new());
    let cache_key = cache_key("x", "1");
    let range = KeyRange::Single("a".into());
    let large = Bytes::from(vec![0; MAX_RESPONSE_BYTES + 1]);
    for is_refused in [true, false] {
        miss(&cache, &cache_key, &range).complete(&"old".into());
        for entry in cache.state.lock().entries.values_mut() {
            entry.response.as_mut().unwrap().1 -= FRESH;
        }
        let fetch = miss(&cache, &cache_key, &range);
        let Lookup::Wait(receiver) = cache.look_up(&cache_key, range.clone()) else {
            panic!("no fetch is in flight")
        };
        if is_refused {
            fetch.refused();
        } else {
            fetch.complete(&large);
        }
        assert_eq!(cache.last(&cache_key), None);
        assert_eq!(*receiver.borrow(), (!is_refused).then(|| large.clone()));
    }
}

#[test]
fn the_oldest_entry_is_evicted_first() {
    let cache = Cache::new(&Registry::new());
    for number in 0..=MAX_ENTRIES {
        let key = Bytes::from(number.to_string());
        let cache_key = (None, key.clone());
        miss(&cache, &cache_key, &KeyRange::Single(key)).complete(&"x".into());
    }
    assert_eq!(cache.fresh(&(None, "0".into())), None);
    assert!(cache.fresh(&(None, MAX_ENTRIES.to_string().into())).is_some());
    assert_eq!(cache.keys.get(), i64::try_from(MAX_ENTRIES).unwrap());
}

#[test]
fn only_small_reused_single_key_responses_are_refreshed() {
    let cache = Cache::new(&Registry::new());
    let one = KeyRange::Single("a".into());
    let span = KeyRange::prefix("a".into());
    let copy = [
        ("used", &one, 1),
        ("unused", &one, 1),
        ("span", &span, 1),
        ("large", &one, MAX_REFRESHED_BYTES),
    ];
    for (name, range, bytes) in copy {
        miss(&cache, &cache_key("x", name), range).complete(&vec![0; bytes].into());
        assert!(name == "unused" || cache.fresh(&cache_key("x", name)).is_some());
    }
    assert!(cache.take_due(Duration::MAX).is_empty());
    let due = cache.take_due(Duration::ZERO);
    assert_eq!(due.iter().map(|due| &due.cache_key).collect::<Vec<_>>(), [&cache_key("x", "used")]);
    cache.refresh(&due[0], "new".into());
    assert_eq!(cache.last(&due[0].cache_key), Some("new".into()));
    assert!(cache.take_due(Duration::ZERO).is_empty());
}

#[test]
fn a_refresh_from_before_a_write_is_dropped() {
    let cache = Cache::new(&Registry::new());
    let cache_key = cache_key("x", "1");
    let range = KeyRange::Single("a".into());
    miss(&cache, &cache_key, &range).complete(&"old".into());
    assert!(cache.fresh(&cache_key).is_some());
    let due = cache.take_due(Duration::ZERO);
    cache.forget(&range);
    miss(&cache, &cache_key, &range).complete(&"written".into());
    cache.refresh(&due[0], "old".into());
    assert_eq!(cache.last(&cache_key), Some("written".into()));
}
