//! Threads that wait for the runtime.

use quorate_collector::internals::Waits;
use std::time::Duration;

#[test]
fn a_waiting_thread_ends_without_a_panic_when_the_runtime_shuts_down() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let waits = Waits::new(runtime.handle().clone());
    let (begins, has_begun) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        let query = scope.spawn(|| {
            waits.block_on(async {
                begins.send(()).unwrap();
                tokio::time::sleep(Duration::from_secs(3600)).await;
            })
        });
        has_begun.recv().unwrap();
        runtime.block_on(waits.stop());
        drop(runtime);
        assert_eq!(query.join().unwrap(), None);
    });
    assert_eq!(waits.block_on(async { 1 }), None);
}
