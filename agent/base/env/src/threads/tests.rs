use std::sync::mpsc;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use super::*;
use crate::{Net as _, RealNet};

fn with_threads<F: Future<Output = ()>>(limit: usize, test: impl FnOnce(Threads) -> F) {
    let main = main_runtime().unwrap();
    let limit = NonZeroUsize::new(limit).unwrap();
    let (threads, _guard) = Threads::start(main.handle().clone(), limit).unwrap();
    main.block_on(test(threads));
}

fn is_on_pool() -> bool {
    std::thread::current().name() == Some("pool")
}

#[test]
fn task_moved_to_the_pool_returns_to_its_own_thread_at_its_next_await() {
    with_threads(1, async |threads| {
        let (release, released) = mpsc::channel();
        let (started, has_started) = oneshot::channel();
        let task = tokio::spawn(threads.pooled(async move {
            let before = is_on_pool();
            move_to_pool().await;
            let during = is_on_pool();
            started.send(()).unwrap();
            released.recv().unwrap();
            tokio::task::yield_now().await;
            let after_wait = is_on_pool();
            move_to_pool().await;
            let again = is_on_pool();
            leave_pool().await;
            [before, during, after_wait, again, is_on_pool()]
        }));
        has_started.await.unwrap();
        release.send(()).unwrap();
        assert_eq!(task.await.unwrap(), [false, true, false, true, false]);
    });
}

#[test]
fn a_task_that_never_waits_lets_others_use_the_pool() {
    with_threads(1, async |threads| {
        let (stop, stopped) = mpsc::channel();
        let (started, has_started) = oneshot::channel();
        let endless = tokio::spawn(threads.pooled(async move {
            move_to_pool().await;
            started.send(()).unwrap();
            while stopped.try_recv().is_err() {
                move_to_pool().await;
            }
        }));
        has_started.await.unwrap();
        let other = threads.pooled(move_to_pool().map(|()| is_on_pool()));
        assert!(other.await);
        stop.send(()).unwrap();
        endless.await.unwrap();
    });
}

#[tokio::test]
async fn without_threads_tasks_run_on_the_callers_runtime() {
    let threads = Threads::default();
    assert_eq!(threads.spread(move_to_pool()).now_or_never(), Some(()));
    let on_timers = threads.spawn_timer(async { is_timers_thread() });
    assert!(!on_timers.await.unwrap());
}

#[test]
fn timers_run_while_the_request_thread_is_blocked() {
    with_threads(1, async |threads| {
        let (ran, has_run) = mpsc::channel();
        threads.spawn_timer(async move { ran.send(is_timers_thread()) });
        assert!(has_run.recv().unwrap());
    });
}

#[test]
fn blocked_stream_thread_does_not_block_requests() {
    with_threads(1, async |threads| {
        let nice = || rustix::process::getpriority_process(None).unwrap();
        let (release, released) = mpsc::channel();
        let (started, has_started) = oneshot::channel();
        threads.spawn_streams(async move {
            let own = (ROLE.get(), nice());
            move_to_pool().await;
            let of_pool = nice();
            leave_pool().await;
            started.send((own, of_pool)).unwrap();
            released.recv().unwrap();
        });
        let lower = (nice() + 5).min(19);
        assert_eq!(
            has_started.await.unwrap(),
            ((Some(Role::Streams(0)), lower), lower)
        );
        threads.spread(move_to_pool()).await;
        release.send(()).unwrap();
    });
}

#[test]
fn for_all_requests_moves_tasks_spawned_by_a_stream_to_the_main_thread() {
    with_threads(1, async |threads| {
        let (done, is_done) = oneshot::channel();
        threads.spawn_streams(async move {
            let start = || for_all_requests(|| tokio::spawn(async { ROLE.get() }));
            let from_its_thread = start();
            move_to_pool().await;
            let from_the_pool = start();
            let roles = [from_its_thread.await.unwrap(), from_the_pool.await.unwrap()];
            done.send(roles).unwrap();
        });
        assert_eq!(is_done.await.unwrap(), [Some(Role::Requests(0)); 2]);
    });
}

#[test]
fn connection_moved_to_another_thread_is_served_while_its_first_thread_is_blocked() {
    with_threads(2, async |threads| {
        let mut listener = RealNet.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut client = TcpStream::connect(address).await.unwrap();
        let (mut stream, _) = listener.accept().await.unwrap();
        // The second connection is assigned to the second thread.
        threads.spawn_connection(async {});
        threads.spawn_connection(async move {
            while stream.read_u8().await.is_ok() {
                let is_second = ROLE.get() == Some(Role::Requests(1));
                stream.write_u8(is_second.into()).await.unwrap();
            }
        });
        client.write_u8(0).await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), 0);

        threads.0.as_ref().unwrap().requests.set_in_use(2);
        client.write_u8(0).await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), 1);

        let mut client = client.into_std().unwrap();
        client.set_nonblocking(false).unwrap();
        let mut answer = [0];
        std::io::Write::write_all(&mut client, &[0]).unwrap();
        std::io::Read::read_exact(&mut client, &mut answer).unwrap();
        assert_eq!(answer, [1]);
    });
}

#[test]
fn burst_of_tasks_woken_by_the_main_thread_starts_another_thread() {
    with_threads(2, async |threads| {
        let (report, mut roles) = tokio::sync::mpsc::unbounded_channel();
        for report in [report.clone(), report] {
            threads.spawn_connection(async move { report.send(ROLE.get()).unwrap() });
        }
        expect_burst(10_000);
        assert_ne!(roles.recv().await, roles.recv().await);
    });
}
