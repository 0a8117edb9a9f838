use std::time::Duration;

use geo_link_core::stream::Refusal;
use tokio::{
    io::{AsyncWriteExt, DuplexStream, duplex},
    task::yield_now,
    time::sleep,
};

use super::{OUTBOX_BYTES_MAX, Pipe, Pump};
use crate::limits::{PUMP_BYTES_MIN, PUMP_SPAN};

const FRAMES: u16 = 2_000;

fn run(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(test);
}

fn pipes() -> [Pipe<DuplexStream>; 2] {
    // Small buffers, so that every write is split.
    let (near, far) = duplex(97);
    [near, far].map(|stream| Pipe::new(stream, 1_000))
}

/// Starts a turn that may be dropped before it is finished.
async fn turn_or_not(pipe: &mut Pipe<DuplexStream>) {
    tokio::select! {
        biased;
        moved = pipe.turn(true) => drop(moved.unwrap()),
        () = yield_now() => {}
    }
}

fn take(pipe: &mut Pipe<DuplexStream>, found: &mut u16) {
    while let Some((_, payload)) = pipe.inbox.next_frame().unwrap() {
        assert_eq!(Refusal::read(payload), Ok(Refusal::Version(*found)));
        *found += 1;
    }
}

#[test]
fn dropping_turns_loses_and_repeats_no_byte() {
    run(async {
        let [mut near, mut far] = pipes();
        for number in 0..FRAMES {
            Refusal::Version(number).put(near.out());
            Refusal::Version(number).put(far.out());
        }
        let (mut there, mut back) = (0, 0);
        while there < FRAMES || back < FRAMES {
            turn_or_not(&mut near).await;
            turn_or_not(&mut far).await;
            take(&mut far, &mut there);
            take(&mut near, &mut back);
        }
    });
}

#[test]
fn turn_ends_when_there_is_room_again() {
    run(async {
        let [mut near, mut far] = pipes();
        near.out().resize(OUTBOX_BYTES_MAX + 1_000, 0);
        let reading = async { while far.turn(true).await.is_ok() {} };
        tokio::select! {
            has_read = near.turn(true) => assert!(!has_read.unwrap() && near.has_room()),
            () = reading => panic!("the connection has ended"),
        }
    });
}

#[test]
fn buffer_stays_bounded_although_it_never_gets_empty() {
    run(async {
        let [mut near, mut far] = pipes();
        for _ in 0..10 {
            let out = near.out();
            assert!(out.len() < 2 * OUTBOX_BYTES_MAX, "{}", out.len());
            out.resize(out.len() + OUTBOX_BYTES_MAX + 1_000, 0);
            let reading = async { while far.turn(true).await.is_ok() {} };
            tokio::select! {
                has_read = near.turn(true) => assert!(!has_read.unwrap()),
                () = reading => panic!("the connection has ended"),
            }
        }
    });
}

#[test]
fn unwanted_bytes_stay_in_the_socket() {
    run(async {
        let [mut near, mut far] = pipes();
        Refusal::Replaced.put(near.out());
        turn_or_not(&mut near).await;
        tokio::select! {
            biased;
            _ = far.turn(false) => panic!("there was nothing to transfer"),
            () = yield_now() => {}
        }
        assert!(far.turn(true).await.unwrap() && far.inbox.has_frame());
    });
}

#[test]
fn last_message_is_read_even_if_writing_fails() {
    run(async {
        let [mut near, mut far] = pipes();
        Refusal::Replaced.put(near.out());
        near.end(false, Duration::from_secs(1)).await;
        drop(near);
        Refusal::Replaced.put(far.out());
        assert!(far.turn(true).await.unwrap() && far.inbox.has_frame());
        assert!(far.turn(true).await.is_err());
    });
}

#[test]
fn last_message_is_sent_before_the_pipe_closes() {
    run(async {
        let [mut near, mut far] = pipes();
        Refusal::Replaced.put(near.out());
        near.end(false, Duration::from_secs(1)).await;
        assert!(far.turn(true).await.unwrap() && far.inbox.has_frame());
        assert_eq!(far.turn(true).await.unwrap_err().kind(), std::io::ErrorKind::UnexpectedEof);
        far.socket.unwrap().stream.shutdown().await.unwrap();
    });
}

/// Hands the connection to a pump, as a busy one would be.
fn start_pump(pipe: &mut Pipe<DuplexStream>) {
    if let Some(socket) = pipe.socket.take() {
        pipe.pump = Pump::start(socket, &mut pipe.inbox).ok();
    }
}

#[test]
fn pumps_that_come_and_go_lose_and_repeat_no_byte() {
    run(async {
        let (mut pipes, mut found, mut sent) = (pipes(), [0; 2], 0);
        for step in 0..10_000_000 {
            for (side, (pipe, found)) in pipes.iter_mut().zip(&mut found).enumerate() {
                if sent < FRAMES {
                    Refusal::Version(sent).put(pipe.out());
                }
                match (step + 17 * side) % (43 + side) {
                    0 => start_pump(pipe),
                    30 => pipe.stop_pump(),
                    _ => {}
                }
                turn_or_not(pipe).await;
                // Frames are still waiting when some pumps start.
                if step % 3 == 0 {
                    take(pipe, found);
                }
            }
            sent = FRAMES.min(sent + 1);
            if found == [FRAMES; 2] {
                return;
            }
        }
        panic!("only {found:?} have arrived");
    });
}

#[test]
fn pump_passes_on_the_last_frames_before_the_end_of_the_connection() {
    run(async {
        let [mut near, mut far] = pipes();
        start_pump(&mut near);
        start_pump(&mut far);
        (0..FRAMES).for_each(|number| Refusal::Version(number).put(near.out()));
        near.write_ready().await;
        let mut found = 0;
        let reading = async {
            loop {
                match far.turn(true).await {
                    Ok(_) => take(&mut far, &mut found),
                    Err(error) => return error.kind(),
                }
            }
        };
        let ((), end) = tokio::join!(near.end(false, Duration::from_secs(60)), reading);
        assert_eq!((found, end), (FRAMES, std::io::ErrorKind::UnexpectedEof));
    });
}

#[test]
fn only_a_busy_connection_has_a_pump() {
    run(async {
        let [near, mut far] = pipes();
        let (mut near, mut found) = (near.pumping(true), 0);
        for (moved, has_pump) in [(PUMP_BYTES_MIN / 2, false), (1_000 * PUMP_BYTES_MIN, true)] {
            near.socket.as_mut().unwrap().moved += moved;
            sleep(PUMP_SPAN).await;
            turn_or_not(&mut near).await;
            assert_eq!(near.pump.is_some(), has_pump);
        }
        sleep(2 * PUMP_SPAN).await;
        for heartbeat in 0..100 {
            Refusal::Version(heartbeat).put(far.out());
            far.write_ready().await;
            while found <= heartbeat {
                near.turn(true).await.unwrap();
                take(&mut near, &mut found);
            }
            if near.pump.is_none() {
                return;
            }
            sleep(PUMP_SPAN).await;
        }
        panic!("the pump stays");
    });
}
