//! The inventory on three members, in every order of messages, disk syncs and elections within small bounds.

use inventory::{Command, Goods, Inventory};
use quorate::checking::{ReplicaScenario, check_in_test};

/// A customer orders again, with the same number, because no answer has come.
fn order_again() -> ReplicaScenario<Inventory> {
    let (item, pieces) = ("apples".to_owned(), 2);
    let shop = Inventory {
        stock: [(item.clone(), 5)].into(),
        ..Inventory::default()
    };
    let (order, goods) = (17, Goods { item, pieces });
    let order = Command::Fulfil { order, goods };
    ReplicaScenario::new("a customer orders again", shop)
        .client([order.clone(), order])
        .always("an order is fulfilled once", |shop| {
            shop.stock["apples"] == 5 - 2 * shop.fulfilled.len() as i64
        })
        .sometimes("an order is fulfilled", |shop| !shop.fulfilled.is_empty())
}

#[test]
fn the_shop_keeps_its_promises() {
    check_in_test(order_again);
}
