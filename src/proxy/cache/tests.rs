use super::*;

fn cache_key(token: &'static str, request: &'static str) -> CacheKey {
    (Some(HeaderValue::from_static(token)), request.into())
}

fn ask(cache: &Arc<Cache>, cache_key: &CacheKey, range: &KeyRange) -> Fetch {
    match cache.look_up(cache_key, range.clone()) {
        Lookup::Miss(fetch) => fetch,
        Lookup::Hit(_) | Lookup::Wait(_) => panic!("there is an answer"),
    }
}

#[test]
fn an_answer_is_kept_for_its_token_until_its_range_is_written() {
    let cache = Cache::new(&Registry::new());
    let one = KeyRange::Single("b".into());
    let span = KeyRange::prefix("b".into());
    let rest = KeyRange::From("a".into());
    let (first, second, third) = (cache_key("x", "1"), cache_key("x", "2"), cache_key("x", "3"));
    for (cache_key, range) in [(&first, &one), (&second, &span), (&third, &rest)] {
        ask(&cache, cache_key, range).answer(&"told".into());
        assert_eq!(cache.fresh(cache_key), Some("told".into()));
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
fn an_answer_from_before_a_write_is_told_to_those_who_asked_before_it_alone() {
    let cache = Cache::new(&Registry::new());
    let (cache_key, range) = (cache_key("x", "1"), KeyRange::Single("a".into()));
    let fetch = ask(&cache, &cache_key, &range);
    let Lookup::Wait(early) = cache.look_up(&cache_key, range.clone()) else {
        panic!("nobody asks")
    };
    cache.forget(&range);
    let later = ask(&cache, &cache_key, &range);
    fetch.answer(&"old".into());
    assert_eq!(*early.borrow(), Some("old".into()));
    assert_eq!(cache.fresh(&cache_key), None);
    drop(later);
    // Who asked has given up: the next one asks.
    ask(&cache, &cache_key, &range).answer(&"new".into());
    assert_eq!(cache.last(&cache_key), Some("new".into()));
}

#[test]
fn calls_do_not_wait_one_after_another_while_no_member_answers() {
    let cache = Cache::new(&Registry::new());
    let (cache_key, range) = (cache_key("x", "1"), KeyRange::Single("a".into()));
    let fetch = ask(&cache, &cache_key, &range);
    let Lookup::Wait(receiver) = cache.look_up(&cache_key, range.clone()) else {
        panic!("nobody asks")
    };
    fetch.unanswered(&"old".into());
    assert_eq!(*receiver.borrow(), Some("old".into()));
    // The next call asks the cluster again.
    ask(&cache, &cache_key, &range).answer(&"new".into());
    assert_eq!(cache.fresh(&cache_key), Some("new".into()));
}

#[test]
fn an_old_answer_is_not_given_after_a_refusal_or_a_large_one() {
    let cache = Cache::new(&Registry::new());
    let (cache_key, range) = (cache_key("x", "1"), KeyRange::Single("a".into()));
    let large = Bytes::from(vec![0; MAX_ANSWER_BYTES + 1]);
    for is_refused in [true, false] {
        ask(&cache, &cache_key, &range).answer(&"old".into());
        for entry in cache.state.lock().answers.values_mut() {
            entry.answer.as_mut().unwrap().1 -= FRESH;
        }
        let fetch = ask(&cache, &cache_key, &range);
        let Lookup::Wait(receiver) = cache.look_up(&cache_key, range.clone()) else {
            panic!("nobody asks")
        };
        if is_refused {
            fetch.refused();
        } else {
            fetch.answer(&large);
        }
        assert_eq!(cache.last(&cache_key), None);
        assert_eq!(*receiver.borrow(), (!is_refused).then(|| large.clone()));
    }
}

#[test]
fn the_oldest_go_first() {
    let cache = Cache::new(&Registry::new());
    for number in 0..=MAX_ENTRIES {
        let key = Bytes::from(number.to_string());
        let cache_key = (None, key.clone());
        ask(&cache, &cache_key, &KeyRange::Single(key)).answer(&"x".into());
    }
    assert_eq!(cache.fresh(&(None, "0".into())), None);
    assert!(cache.fresh(&(None, MAX_ENTRIES.to_string().into())).is_some());
    assert_eq!(cache.keys.get(), i64::try_from(MAX_ENTRIES).unwrap());
}

#[test]
fn only_small_answers_for_one_key_that_were_used_again_are_due() {
    let cache = Cache::new(&Registry::new());
    let (one, span) = (KeyRange::Single("a".into()), KeyRange::prefix("a".into()));
    let kept = [
        ("used", &one, 1),
        ("unused", &one, 1),
        ("span", &span, 1),
        ("large", &one, MAX_REFRESHED_BYTES),
    ];
    for (name, range, bytes) in kept {
        ask(&cache, &cache_key("x", name), range).answer(&vec![0; bytes].into());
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
    let (cache_key, range) = (cache_key("x", "1"), KeyRange::Single("a".into()));
    ask(&cache, &cache_key, &range).answer(&"old".into());
    assert!(cache.fresh(&cache_key).is_some());
    let due = cache.take_due(Duration::ZERO);
    cache.forget(&range);
    ask(&cache, &cache_key, &range).answer(&"written".into());
    cache.refresh(&due[0], "old".into());
    assert_eq!(cache.last(&cache_key), Some("written".into()));
}
