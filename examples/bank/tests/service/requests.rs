//! The replies to valid and invalid requests.

use std::io::Write;
use std::net::Shutdown;
use std::time::Duration;

use crate::pair::Pair;

#[test]
fn a_retry_gets_the_first_reply_and_a_refusal_moves_no_money() {
    let pair = Pair::start("", Duration::ZERO);
    let mut bank = pair.leader().connect();
    for (request, reply) in [
        ("deposit 1 1 ann 100", "ok 100"),
        ("transfer 1 2 ann bob 30", "ok 70"),
        ("transfer 1 2 ann bob 30", "ok 70"),
        ("transfer 1 2 ann bob 31", "refused the number"),
        ("deposit 1 1 ann 100", "refused the number"),
        ("transfer 1 3 ann bob 71", "refused the balance is too low"),
        ("deposit 2 1 ann 1", "ok 71"),
        ("transfer 1 3 ann bob 71", "refused the balance is too low"),
        ("transfer 1 4 ann ann 1", "refused the two accounts"),
        ("deposit 1 5 eve 18446744073709551615", "ok 18446744073709551615"),
        ("transfer 1 6 ann eve 1", "refused the balance would be too high"),
        ("balance ann", "ok 71"),
        ("balance bob", "ok 30"),
        ("balance nobody", "ok 0"),
        ("last 1", "ok 6"),
        ("total", "ok 18446744073709551716"),
    ] {
        let found = bank.ask(request);
        let is_refusal = reply.starts_with("refused") && found.starts_with(reply);
        assert!(found == reply || is_refusal, "{request}: {found}");
    }
}

#[test]
fn an_invalid_line_ends_the_connection_and_changes_nothing() {
    let pair = Pair::start("", Duration::ZERO);
    let long_name = format!("deposit 1 1 {} 5\n", "a".repeat(65));
    let long_line = format!("{:256}", "deposit 1 1 ann 5");
    for bytes in [
        &b"\n"[..],
        b"withdraw 1 1 ann 5\ndeposit 1 1 ann 5\n",
        b"deposit 1 1 ann -5\n",
        b"deposit 65536 1 ann 5\n",
        b"deposit 1 1 \xff 5\n",
        b"deposit 1 1 ann 5",
        long_name.as_bytes(),
        long_line.as_bytes(),
    ] {
        let mut bank = pair.leader().connect();
        bank.stream().write_all(bytes).unwrap();
        if bytes != long_line.as_bytes() {
            // The leader may have closed the connection already.
            let _shut = bank.stream().shutdown(Shutdown::Write);
        }
        let reply = bank.receive().unwrap();
        assert!(reply.starts_with("invalid expected "), "{}: {reply}", bytes.escape_ascii());
        assert_eq!(bank.receive(), None);
    }
    assert_eq!(pair.leader().connect().ask("total"), "ok 0");
}
