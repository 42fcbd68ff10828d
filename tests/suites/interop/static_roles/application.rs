//! An application that opens a connection for each query, with the credentials that it was last told to read.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use keyward_tests::database::{self, Database};

use super::{Account, WAIT_MAX};

const PAUSE: Duration = Duration::from_millis(30);

/// New credentials, if any, and where to report the next query.
type Order = (Option<Account>, Sender<()>);

pub(super) struct Application {
    orders: Sender<Order>,
    thread: JoinHandle<Vec<String>>,
}

impl Application {
    pub(super) fn start(database: &Database, account: Account) -> Self {
        let (client, (orders, received)) = (database.client(), mpsc::channel());
        let application = Self { orders, thread: thread::spawn(move || run(&client, account, &received)) };
        application.query_with(None);
        application
    }

    /// Waits for a whole query, which uses `account` if that is given.
    pub(super) fn query_with(&self, account: Option<Account>) {
        let (done, is_done) = mpsc::channel();
        self.orders.send((account, done)).unwrap();
        is_done.recv_timeout(WAIT_MAX).unwrap();
    }

    /// Stops it, and returns the errors of its queries.
    pub(super) fn stop(self) -> Vec<String> {
        drop(self.orders);
        self.thread.join().unwrap()
    }
}

fn run(client: &database::Client, mut account: Account, orders: &Receiver<Order>) -> Vec<String> {
    let mut errors = Vec::new();
    loop {
        let done = match orders.recv_timeout(PAUSE) {
            Ok((new, done)) => {
                account = new.unwrap_or(account);
                Some(done)
            }
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => return errors,
        };
        let session = client.login(&account.name, &account.password);
        errors.extend(session.and_then(|mut session| session.query("INSERT INTO items VALUES (1)")).err());
        if let Some(done) = done {
            done.send(()).unwrap();
        }
    }
}
