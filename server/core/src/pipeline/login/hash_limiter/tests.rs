use std::task::Poll;

use super::*;

fn source(last: u8) -> IpAddr {
    IpAddr::from([192, 0, 2, last])
}

fn run(test: impl AsyncFnOnce()) {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(test());
}

/// Polls the pending futures and returns those that acquired a permit.
async fn served(
    waiting: &mut [(u8, std::pin::Pin<Box<impl Future<Output = Result<HashPermit, Refusal>>>>)],
) -> Vec<(u8, HashPermit)> {
    let mut served = Vec::new();
    for (name, waits) in waiting.iter_mut() {
        if *name != 0
            && let Poll::Ready(permit) = std::future::poll_fn(|context| Poll::Ready(waits.as_mut().poll(context))).await
        {
            served.push((std::mem::take(name), permit.unwrap()));
        }
    }
    served
}

#[test]
fn serves_sources_round_robin() {
    run(async || {
        let limiter = HashLimiter::new(1);
        let mut held = limiter.acquire(source(1)).await.unwrap();
        let mut waiting: Vec<_> = [(1, 1), (2, 1), (3, 1), (4, 2), (5, 2), (6, 3)]
            .map(|(name, last)| {
                let limiter = Arc::clone(&limiter);
                (name, Box::pin(async move { limiter.acquire(source(last)).await }))
            })
            .into();
        assert!(served(&mut waiting).await.is_empty());
        let mut order = Vec::new();
        while order.len() < 6 {
            drop(held);
            let mut next = served(&mut waiting).await;
            assert_eq!(next.len(), 1);
            let (name, permit) = next.remove(0);
            order.push(name);
            held = permit;
        }
        assert_eq!(order, [1, 4, 6, 2, 5, 3]);
        drop(held);
        let state = limiter.lock();
        assert_eq!((state.active, state.waiting, state.queues.len()), (0, 0, 0));
    });
}

#[test]
fn cancelled_waiter_releases_its_permit() {
    run(async || {
        let limiter = HashLimiter::new(1);
        let held = limiter.acquire(source(1)).await.unwrap();
        let (mut cancelled, mut remaining) =
            (Box::pin(limiter.acquire(source(1))), Box::pin(limiter.acquire(source(1))));
        assert!(std::future::poll_fn(|context| Poll::Ready(cancelled.as_mut().poll(context).is_pending())).await);
        assert!(std::future::poll_fn(|context| Poll::Ready(remaining.as_mut().poll(context).is_pending())).await);
        drop(cancelled);
        drop(held);
        drop(remaining.await.unwrap());
        assert_eq!(limiter.lock().active, 0);
        // The waiter is cancelled after it was sent a permit but before it was polled.
        let held = limiter.acquire(source(1)).await.unwrap();
        let mut late = Box::pin(limiter.acquire(source(2)));
        assert!(std::future::poll_fn(|context| Poll::Ready(late.as_mut().poll(context).is_pending())).await);
        drop(held);
        drop(late);
        assert_eq!(limiter.lock().active, 0);
    });
}

#[test]
fn rejects_waiters_over_source_and_total_limits() {
    run(async || {
        let limiter = HashLimiter::new(1);
        let _held = limiter.acquire(source(1)).await.unwrap();
        let mut queues = Vec::new();
        for _ in 0..WAITING_PER_SOURCE_MAX {
            queues.push(limiter.lock().enqueue(source_key(source(1))).unwrap());
        }
        assert_eq!(limiter.acquire(source(1)).await.unwrap_err(), Refusal::TooMany(1));
        let mut other = 0_u32;
        while queues.len() < WAITING_MAX {
            let address = IpAddr::from((0x0A00_0000 + other).to_be_bytes());
            queues.push(limiter.lock().enqueue(source_key(address)).unwrap());
            other += 1;
        }
        assert!(matches!(limiter.acquire(source(2)).await, Err(Refusal::Unavailable(_))));
    });
}
