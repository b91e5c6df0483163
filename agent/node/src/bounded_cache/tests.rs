use std::sync::atomic::AtomicU64;

use tokio::time::sleep;

use super::*;

const UNUSED_TIME_MAX: Duration = Duration::from_secs(60);

type Cache = BoundedCache<u8, Reservation>;

fn cache_of_100_bytes() -> Cache {
    Cache::new(UNUSED_TIME_MAX).with_memory_limit(|| Some(100 * MEMORY_FRACTION))
}

fn insert(cache: &Cache, key: u8, bytes: usize) -> Option<Arc<Reservation>> {
    let memory = cache.reserve(bytes)?;
    Some(cache.get_or_insert_with(key, || memory))
}

fn keys(cache: &Cache) -> Vec<u8> {
    let slots = cache.0.lock();
    assert_eq!(slots.queue.len(), slots.by_key.len());
    slots.by_key.keys().copied().collect()
}

#[tokio::test]
async fn least_recently_used_values_are_evicted() {
    let cache = cache_of_100_bytes().with_entries_max(3);
    for key in 0..3 {
        insert(&cache, key, 30);
    }
    cache.get(&0);
    cache.peek(1..=1);
    insert(&cache, 3, 30);
    assert_eq!(keys(&cache), [0, 2, 3]);

    insert(&cache, 4, 1);
    assert_eq!(keys(&cache), [0, 3, 4]);

    assert!(insert(&cache, 5, 101).is_none());
    assert_eq!(keys(&cache), [0, 3, 4]);
}

#[tokio::test]
async fn value_in_use_is_not_evicted_and_counts_until_it_is_dropped() {
    let cache = cache_of_100_bytes();
    let in_use = insert(&cache, 0, 60).unwrap();
    insert(&cache, 1, 40);
    assert!(insert(&cache, 2, 40).is_some());
    assert_eq!(keys(&cache), [0, 2]);

    cache.remove(&0, &in_use);
    assert!(cache.reserve(41).is_none());
    drop(in_use);
    assert!(cache.reserve(100).is_some());
}

#[tokio::test(start_paused = true)]
async fn value_expires_only_after_its_last_user_is_gone() {
    let cache = cache_of_100_bytes();
    for _ in 0..2 {
        let user = insert(&cache, 0, 100);
        sleep(UNUSED_TIME_MAX * 10 + SWEEP_INTERVAL / 2).await;
        drop(user);

        sleep(UNUSED_TIME_MAX).await;
        assert_eq!(keys(&cache), [0]);
        sleep(SWEEP_INTERVAL).await;
        assert!(keys(&cache).is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn cache_follows_the_memory_limit_of_the_agent() {
    static LIMIT: AtomicU64 = AtomicU64::new(u64::MAX);
    let cache = Cache::new(Duration::MAX).with_memory_limit(|| Some(LIMIT.load(Ordering::Relaxed)));
    for key in 0..3 {
        insert(&cache, key, 100 << 20);
    }
    assert_eq!(keys(&cache), [1, 2]);

    LIMIT.store(1 << 30, Ordering::Relaxed);
    sleep(SWEEP_INTERVAL * 2).await;
    assert_eq!(keys(&cache), [2]);
}
