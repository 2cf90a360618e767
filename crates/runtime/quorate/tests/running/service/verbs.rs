//! Followers and observers have the same verbs as the leader, and their errors answer the same questions.

use crate::service::inventory::{Inventory, Response};
use crate::service::{GROUP, Protocol, others, receive};
use quorate::RequestError;
use quorate::replica::{Observer, ObserverAccess, Outcome};
use quorate::testing::Cluster;

on_any_protocol!(a_session_is_valid_at_every_member_and_observer);
async fn a_session_is_valid_at_every_member_and_observer(protocol: Protocol) {
    quorate_test_dir::reserve_descriptors();
    let cluster = Cluster::start(3, move |node, _| {
        let shop = protocol(node)?;
        shop.allow_observers(ObserverAccess::read_write())?;
        Ok(shop)
    });
    let cluster = cluster.await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let follower = &cluster[others(&cluster, leader)[0]];
    let observer = Observer::start(cluster.observer_options(GROUP), Inventory::default()).unwrap();
    let (apples, stock) = (|| "apples".to_owned(), Response::InStock);

    let session = follower.new_session().await.unwrap();
    let first = follower.apply_in(session, 1, receive(5)).await;
    assert_eq!(first, Ok(Outcome::Applied(stock(5))));
    observer
        .ready(std::time::Duration::from_secs(30))
        .await
        .unwrap();
    let retry = observer.apply_in(session, 1, receive(5)).await;
    assert_eq!(retry, Ok(Outcome::Repeated(stock(5))));

    let session = observer.new_session().await.unwrap();
    let second = observer.apply_in(session, 2, receive(1)).await;
    assert_eq!(second, Ok(Outcome::Applied(stock(6))));
    let late = follower.apply_in(session, 1, receive(9)).await;
    assert_eq!(late, Ok(Outcome::Superseded));

    let refused = follower.as_leader().read(apples()).await.unwrap_err();
    let leader = Some(leader);
    assert_eq!(refused, RequestError::NotLeader { leader });

    cluster.isolate(follower.id());
    assert_eq!(follower.query_local(apples()).await, Ok(stock(6)));
    assert_eq!(observer.query_local(apples()).await, Ok(stock(6)));
    let lost = follower.apply_in(session, 3, receive(1)).await.unwrap_err();
    assert!(lost.may_take_effect() && lost.is_retryable(), "{lost:?}");
    let refused = follower.query(apples()).await.unwrap_err();
    assert!(
        !refused.may_take_effect() && refused.is_retryable(),
        "{refused:?}"
    );

    observer.clone().shutdown().await;
    let stopped = RequestError::from(observer.apply(receive(1)).await.unwrap_err());
    assert!(
        !stopped.may_take_effect() && !stopped.is_retryable(),
        "{stopped:?}"
    );
}
